# Reboots the nodes of `inventory.yml` one at a time, and stops at the first that cannot be spared or stays sick.
# After the repair, play it again. Or run `polity-reboot finish` on that node, and `--limit` the play to the rest.
# If that node has not rebooted, and a play or `finish` says so, run `polity-reboot cancel` there first.
- name: No earlier reboot is under way
  hosts: polity
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: The script
      ansible.builtin.copy:
        src: polity-reboot
        dest: /usr/local/bin/
        mode: "755"

    - name: Nodes of an earlier play are well and undrained
      ansible.builtin.command: polity-reboot finish {{ well_within_s | default(600) }}
      register: earlier
      changed_when: earlier.stdout != ""

- name: A rolling reboot
  hosts: polity
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  vars:
    limit: "{{ drained_within_s | default(3600) }}"
  tasks:
    - name: What works on the node is noted
      ansible.builtin.command: polity-reboot prepare

    # The seat keeps a second controller, and reboot-in-turn.service, waiting.
    - name: The node is drained
      block:
        - name: The drain
          ansible.builtin.command: >-
            polity run reboot --wait-for {{ limit }} --keep -- polity drain
            --wait --timeout {{ limit }} --reason rolling-reboot
      rescue:
        - name: The reboot is called off
          ansible.builtin.command: polity-reboot cancel
        - name: The reboots halt
          ansible.builtin.fail:
            msg: "{{ ansible_failed_result.stderr_lines[-2:] }}"

    # Upgrade packages here.

    - name: Its work runs elsewhere, and the quorum still does without it
      ansible.builtin.command: polity-reboot go

    - name: The node has rebooted
      ansible.builtin.reboot:
        reboot_command: systemctl reboot

    - name: The node is well and undrained
      ansible.builtin.command: polity-reboot finish {{ well_within_s | default(600) }}
