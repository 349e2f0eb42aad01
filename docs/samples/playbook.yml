# Creates a cluster from hosts that have the polity package, runs each release's migration on one of them, and sets up
# services, jobs and notifications. The playbook is idempotent. See inventory.yml for the host variables, and pass the
# release with `-e release=2026.48`.
- name: Set up a polity cluster
  hosts: polity
  gather_facts: false
  any_errors_fatal: true
  vars:
    first: "{{ groups.polity[0] }}"
    node: "{{ ['--name', inventory_hostname, '--address', address, '--json'] }}"
    slot: "{{ release }}" # can be used only once; to retry a release, set for example 2026.48-2
    migrate: /usr/local/bin/run-migration
    longest_migration_s: 300
    # Set these in the inventory. Without a variable, its task is skipped.
    #   polity_services: [[nginx, --lease, "3"]]                 arguments of `polity service add`
    #   polity_jobs: [[backup, --at, "0 3 * * *", run-backup]]   arguments of `polity job add`
    #   polity_notify_url: https://hooks.example.org/polity      a secret, for Ansible's vault
    #   polity_adopt_on: db2                                     the copy to keep if a service runs on several hosts
  tasks:
    - name: Initialize the first node
      ansible.builtin.command:
        argv: "{{ ['polity', 'init', '--expect', groups.polity | length | string] + node }}"
      when: inventory_hostname == first
      register: init
      changed_when: init.rc == 0 and (init.stdout | from_json).files | length > 0

    - name: Read the cluster key
      ansible.builtin.slurp:
        src: /var/lib/serf/keyring
      delegate_to: "{{ first }}"
      run_once: true
      register: keyring
      no_log: true

    - name: Join the other nodes
      ansible.builtin.command:
        argv: "{{ ['polity', 'join', hostvars[first].address] + node }}"
        stdin: "{{ keyring.content | b64decode | from_json | first }}"
      when: inventory_hostname != first
      register: join
      changed_when: join.rc == 0 and (join.stdout | from_json).files | length > 0
      no_log: true # the key; on a failure, the next task shows the message
      failed_when: false

    - name: Report a failed join
      ansible.builtin.fail:
        msg: "{{ join.stderr | default(join.msg) }}"
      when: inventory_hostname != first and join.rc != 0

    - name: Wait for the cluster
      ansible.builtin.command: polity voters
      register: polity
      until: polity.rc == 0
      retries: 12
      delay: 5
      changed_when: false

    # Keep the URL out of polity.toml, which every local user can read.
    - name: Save the notification URL
      ansible.builtin.copy:
        dest: /etc/polity-notify-url
        content: "{{ polity_notify_url }}"
        mode: "600"
      when: polity_notify_url is defined
      no_log: true

    - name: Configure notifications
      ansible.builtin.blockinfile:
        path: /etc/polity/polity.toml
        create: true
        block: |
          [notify]
          url_file = "/etc/polity-notify-url"
      when: polity_notify_url is defined
      register: notifications

    # This is a task because a handler would never run if a later task failed.
    - name: Reload the agent
      ansible.builtin.command: systemctl reload polity
      when: notifications is changed

    - name: Run the migration on one node
      ansible.builtin.command:
        argv:
          [polity, run, migration, --slot-id, "{{ slot }}", --, "{{ migrate }}", "{{ release }}"]
      register: migration
      changed_when: migration.rc == 0
      failed_when: migration.rc not in [0, 3] # 3: another node runs it, or the slot is used

    - name: Wait for the migration
      ansible.builtin.command: "{{ migrate }} --check {{ release }}"
      register: done
      until: done.rc == 0
      retries: "{{ longest_migration_s // 5 }}"
      delay: 5
      changed_when: false

    - name: Find running services
      ansible.builtin.command:
        argv: "{{ ['polity', 'service', 'add', '--json', '--dry-run'] + item }}"
      loop: "{{ polity_services | default([]) }}"
      register: plans
      changed_when: false

    - name: Check which copy of each service to keep
      ansible.builtin.assert:
        that: adopters | length < 2 or polity_adopt_on | default('') in adopters
        fail_msg: "It runs on {{ adopters | join(', ') }}. Stop it on the hosts that do not have its data, or set polity_adopt_on."
        quiet: true
      loop: "{{ polity_services | default([]) }}"
      loop_control: { index_var: number }
      vars: &plans
        # Select each host's output for this service, then the hosts where it is running unmanaged.
        outputs: "{{ ansible_play_batch | map('extract', hostvars, ['plans', 'results', number, 'stdout']) | list }}"
        adopters: "{{ ansible_play_batch | zip(outputs | map('from_json')) | selectattr('1.adopts') | map('first') | list }}"
        adopts: "{{ inventory_hostname in adopters and (adopters | length == 1 or inventory_hostname == polity_adopt_on) }}"

    # Otherwise another host could win the role and start without the data, or get an untested health check.
    - name: Add each service where it is running
      ansible.builtin.command:
        argv: "{{ ['polity', 'service', 'add', '--json'] + item }}"
      loop: "{{ polity_services | default([]) }}"
      loop_control: { index_var: number }
      vars: *plans
      when: adopts | bool or (plans.results[number].stdout | from_json).holds
      register: service
      until: service.rc != 0 or not adopts | bool or (service.stdout | from_json).outcome != 'waiting'
      retries: 30
      changed_when: service.rc == 0 and (plans.results[number].stdout | from_json).files | length > 0

    - name: Add the services
      ansible.builtin.command:
        argv: "{{ ['polity', 'service', 'add', '--json'] + item }}"
      loop: "{{ polity_services | default([]) }}"
      register: service
      changed_when: service.rc == 0 and (service.stdout | from_json).files | length > 0

    - name: Add the jobs
      ansible.builtin.command:
        argv: "{{ ['polity', 'job', 'add', '--json'] + item }}"
      loop: "{{ polity_jobs | default([]) }}"
      register: job
      changed_when: job.rc == 0 and (job.stdout | from_json).outcome != 'unchanged'
