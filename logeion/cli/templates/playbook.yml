# Put one wheel of Logeion beside this file: LOGEION_BUILD=compiled pip wheel --no-deps CLONE_OF_LOGEION
# Run the playbook again after a change of the wheel or the settings. It restarts one node at a time.
# Each host needs Python 3.14 or newer. Set logeion_python if install.sh does not find it.
- name: Install Logeion
  hosts: logeion
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  vars:
    logeion_wheels: "{{ query('ansible.builtin.fileglob', playbook_dir ~ '/logeion-*.whl') }}"
    logeion_files: /var/cache/logeion
  tasks:
    - name: Find the wheel
      ansible.builtin.assert:
        that: logeion_wheels | length == 1
        fail_msg: "Put exactly one wheel beside the playbook: LOGEION_BUILD=compiled pip wheel --no-deps CLONE_OF_LOGEION"
        quiet: true

    - name: Copy the files
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: "{{ logeion_files }}/{{ item | dirname }}/"
        mode: "0600"
        directory_mode: "0700"
      diff: false
      loop: "{{ logeion_always + logeion_listed + logeion_keys }}"
      vars:
        logeion_always:
          - "{{ logeion_wheels[0] | basename }}"
          - node-{{ logeion_node }}.toml
          - cluster.secret
          - logeion.service
          - install.sh
        logeion_keys: "{{ ['tiering.keys'] if (playbook_dir ~ '/tiering.keys') is file else [] }}"
        # A secured node has a list of further files.
        logeion_list: node-{{ logeion_node }}.files
        logeion_listed: >-
          {{ [logeion_list] + lookup('ansible.builtin.file', logeion_list).split()
          if (playbook_dir ~ '/' ~ logeion_list) is file else [] }}

    - name: Install or update the node
      ansible.builtin.command:
        argv: [sh, install.sh, "{{ logeion_node | string }}", "{{ logeion_wheels[0] | basename }}"]
        chdir: "{{ logeion_files }}"
      environment:
        PYTHON: "{{ logeion_python | default('') }}"
      when: not ansible_check_mode
      register: logeion_installer
      changed_when: "'is unchanged' not in logeion_installer.stdout"

- name: Check Logeion
  hosts: logeion
  gather_facts: false
  tasks:
    - name: Wait until the node is ready
      ansible.builtin.wait_for:
        path: /run/logeion/ready
        msg: "The node is not ready; see: journalctl -u logeion"
