# Gives each pod a name in DNS. The pods must find each other before any of them can be ready.
apiVersion: v1
kind: Service
metadata:
  name: $name-nodes
  labels: $labels
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: $labels
  ports:
    - {name: kafka, port: $kafka_port}
    - {name: cluster, port: $cluster_port}
---
# Leads to any ready pod.
apiVersion: v1
kind: Service
metadata:
  name: "$name"
  labels: $labels
spec:
  selector: $labels
  # A login to the console is valid on one node.
  sessionAffinity: ClientIP
  ports:
$service_ports
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "$name"
  labels: $labels
spec:
  maxUnavailable: 1
  selector:
    matchLabels: $labels
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "$name"
  labels: $labels
spec:
  # Drain a node before you lower this number: see docs/operate/kubernetes.md.
  replicas: $replicas
  # The pod $name-1 is node 1.
  ordinals: {start: 1}
  serviceName: $name-nodes
  # A pod cannot become ready without most voters, so all start together. Updates still take one pod at a time.
  podManagementPolicy: Parallel
  # Without the partition, Kubernetes may restart a pod with the old template, and then replace it again.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  # Time for the clients' DNS caches to learn a new pod's address, before the next pod stops.
  minReadySeconds: $min_ready_s
  selector:
    matchLabels: $labels
  template:
    metadata:
      labels: $labels
    spec:
      # The node hands its leaders over, and then waits up to ten minutes for a slow disk.
      terminationGracePeriodSeconds: 630
      # As process 1, the node would ignore a SIGTERM that comes while Python starts.
      shareProcessNamespace: true
      # The variables of a service, such as LOGEION_PORT, have the prefix of the node's settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 9092
        runAsGroup: 9092
        fsGroup: 9092
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: $labels
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: $labels
      containers:
        - name: logeion
          image: "$image"
          args: [serve, --config, /etc/logeion-settings/node.toml]
          # Relative names in node.toml are the secret's files.
          workingDir: /etc/logeion
          env:
            - name: LOGEION_NODE__ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            - name: LOGEION_LISTENERS__ADVERTISE
              value: $name-$$(LOGEION_NODE__ID).$subdomain
            - name: LOGEION_CLUSTER__ADVERTISE
              value: $$(LOGEION_LISTENERS__ADVERTISE)
            # From 1.35 on, Kubernetes copies this label from the pod's host. Without it, the node has no rack.
            - name: LOGEION_NODE__RACK
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            # One worker process for each requested core, however many the host has.
            - name: LOGEION_NODE__WORKERS
              valueFrom:
                resourceFieldRef: {resource: requests.cpu, divisor: "1"}
            # For the commands that `kubectl exec` runs.
            - name: LOGEION_PROFILE
              value: /etc/logeion/client.properties
          ports:
$container_ports
          # No CPU limit: throttling delays heartbeats.
          resources:
            requests: $requests
            limits: {memory: 2Gi}
          # /livez needs neither a quorum nor recovered logs.
          startupProbe:
            httpGet: {path: /livez, port: admin, scheme: $scheme}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: admin, scheme: $scheme}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 12
          readinessProbe:
            httpGet: {path: /readyz/in-sync, port: admin, scheme: $scheme}
            periodSeconds: 2
            timeoutSeconds: 5
            successThreshold: 2
            failureThreshold: 3
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/logeion}
            - {name: settings, mountPath: /etc/logeion-settings, readOnly: true}
            - {name: secrets, mountPath: /etc/logeion, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: settings
          configMap: {name: "$name"}
        - name: secrets
          # Mode 0440. The node refuses a secret that all users can read.
          secret: {secretName: "$name", defaultMode: 288}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: $storage}
