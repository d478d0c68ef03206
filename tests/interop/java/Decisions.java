import java.io.*;
import java.net.InetAddress;
import java.util.*;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.security.auth.*;
import org.apache.kafka.common.utils.SecurityUtils;
import org.apache.kafka.metadata.authorizer.*;
import org.apache.kafka.server.authorizer.*;

/**
 * The decisions of Kafka's StandardAuthorizer, for tests/access/test_decisions.py. A line of stdin is "new OPEN", or a
 * verb and the seven fields of an ACL. The verbs "may", "some" and "count" print a number.
 */
public class Decisions {
    record Client(KafkaPrincipal principal, InetAddress clientAddress) implements AuthorizableRequestContext {
        public String listenerName() { return "TEST"; }
        public SecurityProtocol securityProtocol() { return SecurityProtocol.PLAINTEXT; }
        public int requestType() { return 0; }
        public int requestVersion() { return 0; }
        public String clientId() { return ""; }
        public int correlationId() { return 0; }
    }

    public static void main(String[] arguments) throws Exception {
        var authorizer = new StandardAuthorizer();
        authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
        authorizer.completeInitialLoad();
        var in = new BufferedReader(new InputStreamReader(System.in));
        var out = new StringBuilder();
        long number = 0;
        for (String line; (line = in.readLine()) != null; ) {
            String[] words = Arrays.stream(line.split(" ")).map(w -> w.equals("None") ? null : w).toArray(String[]::new);
            if (words[0].equals("new")) {
                authorizer.configure(Map.of("super.users", "User:root", "allow.everyone.if.no.acl.found", words[1]));
                authorizer.loadSnapshot(Map.of());
                continue;
            }
            var type = ResourceType.fromCode(Byte.parseByte(words[1]));
            var pattern = PatternType.fromCode(Byte.parseByte(words[2]));
            String name = words[3], principal = words[4], host = words[5];
            var operation = AclOperation.fromCode(Byte.parseByte(words[6]));
            var permission = AclPermissionType.fromCode(Byte.parseByte(words[7]));
            if (words[0].equals("acl")) {
                var acl = new StandardAcl(type, name, pattern, principal, host, operation, permission);
                authorizer.addAcl(new Uuid(1, ++number), acl);
            } else if (words[0].equals("count")) {
                var entry = new AccessControlEntryFilter(principal, host, operation, permission);
                var found = new ArrayList<AclBinding>();
                authorizer.acls(new AclBindingFilter(new ResourcePatternFilter(type, name, pattern), entry))
                    .forEach(found::add);
                out.append(found.size()).append('\n');
            } else {
                var client = new Client(SecurityUtils.parseKafkaPrincipal(principal), InetAddress.getByName(host));
                var action = new Action(operation, new ResourcePattern(type, name, pattern), 1, false, false);
                var result = words[0].equals("some")
                    ? authorizer.authorizeByResourceType(client, operation, type)
                    : authorizer.authorize(client, List.of(action)).get(0);
                out.append(result == AuthorizationResult.ALLOWED ? "1\n" : "0\n");
            }
        }
        System.out.print(out);
    }
}
