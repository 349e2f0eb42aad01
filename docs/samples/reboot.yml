# Reboots the nodes in inventory.yml one at a time, and stops if a node cannot be drained or does not recover. After
# fixing the node, run the playbook again, or run `polity-reboot finish` there and use `--limit` for the remaining
# nodes. If you are told that the node has not rebooted, first run `polity-reboot cancel` on it.
- name: Finish any earlier reboot
  hosts: polity
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Install polity-reboot
      ansible.builtin.copy:
        src: polity-reboot
        dest: /usr/local/bin/
        mode: "755"

    - name: Undrain nodes that have recovered
      ansible.builtin.command: polity-reboot finish {{ well_within_s | default(600) }}
      register: earlier
      changed_when: earlier.stdout != ""

- name: Reboot one node at a time
  hosts: polity
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  vars:
    limit: "{{ drained_within_s | default(3600) }}"
  tasks:
    - name: Record the health of the node
      ansible.builtin.command: polity-reboot prepare

    # The lock makes other Ansible runs and reboot-in-turn.service wait.
    - name: Drain the node
      block:
        - name: Take the lock and drain
          ansible.builtin.command: >-
            polity run reboot --wait-for {{ limit }} --keep -- polity drain
            --wait --timeout {{ limit }} --reason rolling-reboot
      rescue:
        - name: Cancel the reboot
          ansible.builtin.command: polity-reboot cancel
        - name: Stop the play
          ansible.builtin.fail:
            msg: "{{ ansible_failed_result.stderr_lines[-2:] }}"

    # Upgrade packages here.

    - name: Check that the cluster can operate without the node
      ansible.builtin.command: polity-reboot go

    - name: Reboot
      ansible.builtin.reboot:
        reboot_command: systemctl reboot

    - name: Wait until the node is healthy, and undrain it
      ansible.builtin.command: polity-reboot finish {{ well_within_s | default(600) }}
