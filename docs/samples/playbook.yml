# Creates or extends a cluster of hosts that have the polity package, and sets up services, jobs and notifications. With
# `-e release=2026.48`, it also runs that release's migration on one host. See inventory.yml for the host variables.
# The playbook is idempotent. `--check --diff` reports what it would change, using the --dry-run of polity's commands.
- name: Set up a polity cluster
  hosts: polity
  gather_facts: false
  any_errors_fatal: true
  vars:
    first: "{{ groups.polity[0] }}"
    options: "{{ ['--json', '--dry-run'] if ansible_check_mode else ['--json'] }}"
    node: "{{ (['--name', inventory_hostname] if is_new | bool else []) + ['--address', address] + no_token + options }}"
    no_token: "{{ ['--allow-no-token'] if polity_allow_no_token | default(false) | bool else [] }}"
    slot: "{{ release }}" # can be used only once; to retry a release, set for example 2026.48-2
    migrate: /usr/local/bin/run-migration # `run-migration --check RELEASE` must only test whether it has been applied
    migrators: "{{ ansible_play_batch | zip(ansible_play_batch | map('extract', hostvars, ['program', 'rc'])) | rejectattr('1') | map('first') | list }}"
    longest_migration_s: 300
    # Set these in the inventory, for all hosts or for some. Without a variable, its task is skipped.
    #   polity_services: [[nginx, --lease, "3"]]                 arguments of `polity service add`
    #   polity_jobs: [[backup, --at, "0 3 * * *", run-backup]]   arguments of `polity job add`; for a password, --env-file
    #   polity_notify_url: https://hooks.example.org/polity      a secret, for Ansible's vault
    #   polity_adopt_on: db2                                     the copy to keep if a service runs on several hosts
    #   polity_allow_no_token: true                              accept your own Serf, although it has no RPC token
  tasks:
    - name: Look for your own notification settings
      ansible.builtin.shell: >-
        sed '/^# BEGIN ANSIBLE MANAGED/,/^# END ANSIBLE MANAGED/d' /etc/polity/polity.toml |
        grep -Eq '^\s*(\[\s*notify\s*\]|notify\s*[.=])'
      when: polity_notify_url is defined
      check_mode: false
      register: own_table
      changed_when: false
      failed_when: false

    # A second table would make the file invalid.
    - name: Check that the notification settings can be added
      ansible.builtin.assert:
        that: own_table.rc != 0
        fail_msg: /etc/polity/polity.toml already has a [notify] table. Remove it, or omit polity_notify_url for this host.
        quiet: true
      when: polity_notify_url is defined

    # A renamed node loses its vote, so only a new node gets its inventory name. The first dry run fails if Serf has
    # another name from its own configuration, and the second if the host is a clone of a node.
    - name: Try the setup with and without the inventory name
      ansible.builtin.command:
        argv: "{{ ['polity', 'join', hostvars[first].address, '--address', address, '--dry-run'] + no_token + item }}"
      loop: [[--name, "{{ inventory_hostname }}"], []]
      check_mode: false
      register: trials
      changed_when: false
      failed_when: false

    - name: Look for an earlier setup
      ansible.builtin.stat:
        path: "{{ trials.results[0].stdout | regex_search('/.*/polity-node.json') or '/etc/serf/polity-node.json' }}"
      register: node_file

    - name: Decide whether the node is new
      ansible.builtin.set_fact:
        is_new: "{{ trials.results[0].rc == 0 and (not node_file.stat.exists or 'is a copy of' in trials.results[1].stderr) }}"

    - name: Initialize the first node
      ansible.builtin.command:
        argv: "{{ ['polity', 'init'] + expect + node }}"
      vars:
        # Two voters cannot start a cluster, but an existing one may have two.
        expect: "{{ [] if groups.polity | length == 2 and not is_new | bool else ['--expect', groups.polity | length | string] }}"
      when: inventory_hostname == first
      check_mode: false
      register: init
      changed_when: init.rc == 0 and ((init.stdout | from_json).files + (init.stdout | from_json).commands) | length > 0

    - name: Read the cluster key
      ansible.builtin.slurp:
        src: /var/lib/serf/keyring
      delegate_to: "{{ first }}"
      run_once: true
      when: not ansible_check_mode # a dry run needs no key
      register: keyring
      failed_when: false # a Serf that you have configured yourself keeps its key
      no_log: true

    - name: Join the other nodes
      ansible.builtin.command:
        argv: "{{ ['polity', 'join', hostvars[first].address] + node }}"
        stdin: "{{ keyring.content | b64decode | from_json | first if keyring.content is defined else '' }}"
      when: inventory_hostname != first
      check_mode: false
      register: join
      changed_when: join.rc == 0 and ((join.stdout | from_json).files + (join.stdout | from_json).commands) | length > 0
      no_log: true # the key; on a failure, the next task shows the message
      failed_when: false

    - name: Report a failed join
      ansible.builtin.fail:
        msg: "{{ join.stderr | default(join.msg) }}"
      when: inventory_hostname != first and join.rc != 0

    - name: Wait for the cluster
      ansible.builtin.command: polity voters
      check_mode: false
      register: polity
      until: polity.rc == 0 or ansible_check_mode
      failed_when: polity.rc != 0 and not ansible_check_mode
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
      ansible.builtin.systemd:
        name: polity
        state: reloaded
      when: notifications is changed

    - name: Find the hosts that can run the migration
      ansible.builtin.shell: command -v {{ migrate | quote }}
      when: release is defined
      check_mode: false
      register: program
      changed_when: false
      failed_when: false

    - name: Check that a host can run the migration
      ansible.builtin.assert:
        that: migrators | length > 0
        fail_msg: "No host has {{ migrate }}. Install it, or omit the release."
        quiet: true
      when: release is defined

    # In check mode, a host that is not in the cluster yet cannot tell which releases have run.
    - when: release is defined and inventory_hostname in migrators and polity.rc | default(0) == 0
      block:
        - name: Check the migration
          ansible.builtin.command: &check
            argv: ["{{ migrate }}", --check, "{{ release }}"]
          check_mode: false
          register: applied
          changed_when: false
          failed_when: false

        - name: Run the migration on one node
          ansible.builtin.command:
            argv:
              [polity, run, migration, --slot-id, "{{ slot }}", --, "{{ migrate }}", "{{ release }}"]
          when: applied.rc != 0 and not ansible_check_mode
          register: migration
          changed_when: migration.rc == 0
          failed_when: migration.rc not in [0, 3] # 3: another node runs it, or the slot is used

        - name: Run the migration on one node (check mode)
          ansible.builtin.command: polity who migration --json
          when: applied.rc != 0 and ansible_check_mode and inventory_hostname == migrators[0]
          check_mode: false
          register: latest
          changed_when: latest.rc in [0, 4] and (latest.stdout | from_json).slot != slot | string
          failed_when: latest is not changed # the slot is used, so a run would fail too

        - name: Wait for the migration
          ansible.builtin.command: *check
          when: applied.rc != 0 and not ansible_check_mode
          register: done
          until: done.rc == 0
          retries: "{{ longest_migration_s | int // 5 }}"
          delay: 5
          changed_when: false

    - name: Find running services
      ansible.builtin.command:
        argv: "{{ ['polity', 'service', 'add', '--replace', '--json', '--dry-run'] + item }}"
      loop: "{{ polity_services | default([], true) }}"
      check_mode: false
      register: plans
      changed_when: false

    - name: Note the services that run unmanaged
      ansible.builtin.set_fact:
        unmanaged: "{{ plans.results | map(attribute='stdout') | map('from_json') | selectattr('adopts') | map(attribute='role') | list }}"

    - name: Check which copy of each service to keep
      ansible.builtin.assert:
        that: adopters | length < 2 or polity_adopt_on | default('') in adopters
        fail_msg: "It runs on {{ adopters | join(', ') }}. Stop it on the hosts that do not have its data, or set polity_adopt_on."
        quiet: true
      loop: "{{ polity_services | default([], true) }}"
      loop_control: { index_var: number }
      vars: &plans
        # Hosts may list different services, so the role identifies a service.
        plan: "{{ plans.results[number].stdout | from_json }}"
        adopters: "{{ ansible_play_batch | zip(ansible_play_batch | map('extract', hostvars, 'unmanaged')) | selectattr('1', 'contains', plan.role) | map('first') | list }}"
        adopts: "{{ inventory_hostname in adopters and (adopters | length == 1 or inventory_hostname == polity_adopt_on) }}"
        runs_here: "{{ adopts | bool or plan.holds }}"

    # polity refuses to start a second copy on another host, and only the holder can test a new health check.
    - name: Add each service where it is running
      ansible.builtin.command:
        argv: "{{ ['polity', 'service', 'add', '--replace'] + options + item }}"
      loop: "{{ polity_services | default([], true) }}"
      loop_control: { index_var: number }
      vars: *plans
      when: runs_here | bool
      check_mode: false
      register: service
      until: service.rc != 0 or not adopts | bool or (service.stdout | from_json).outcome != 'waiting'
      retries: 30
      changed_when: service.rc == 0 and plan.has_changes

    - name: Add the services
      ansible.builtin.command:
        argv: "{{ ['polity', 'service', 'add', '--replace'] + options + item }}"
      loop: "{{ polity_services | default([], true) }}"
      loop_control: { index_var: number }
      vars: *plans
      when: not runs_here | bool
      check_mode: false
      register: service
      changed_when: service.rc == 0 and (service.stdout | from_json).has_changes
      failed_when: service.rc not in [0, 2]

    # A new host is refused until one of the others has the same definition.
    - name: Retry the refused services
      ansible.builtin.command:
        argv: "{{ ['polity', 'service', 'add', '--replace'] + options + item.item }}"
      loop: "{{ service.results | default([]) | selectattr('rc', 'defined') | selectattr('rc') }}"
      loop_control: { label: "{{ item.item }}" }
      check_mode: false

    - name: Add the jobs
      ansible.builtin.command:
        argv: "{{ ['polity', 'job', 'add', '--replace'] + options + item }}"
      loop: "{{ polity_jobs | default([], true) }}"
      throttle: 1 # so that polity can compare the hosts' time zones
      check_mode: false
      register: job
      changed_when: job.rc == 0 and (job.stdout | from_json).has_changes
      no_log: true # the values of --env; on a failure, a later task shows the message
      failed_when: false

    - name: Retry the refused jobs
      ansible.builtin.command:
        argv: "{{ ['polity', 'job', 'add', '--replace'] + options + item.item }}"
      loop: "{{ job.results | default([]) | selectattr('rc') }}"
      check_mode: false
      register: retried
      changed_when: retried.rc == 0
      no_log: true
      failed_when: false

    - name: Report a job that was not added
      ansible.builtin.fail:
        msg: "{{ failures | map(attribute='stderr', default='polity did not start') | join(' ') }}"
      vars:
        failures: "{{ retried.results | default([]) | rejectattr('rc', 'eq', 0) }}"
      when: failures | length > 0

    # Ansible has no diff for a command.
    - name: List the files that polity's commands change
      ansible.builtin.debug:
        msg: "{{ files }}"
      vars:
        commands: "{{ [init | default({}), join | default({})] + plans.results + job.results }}"
        files: "{{ commands | selectattr('stdout', 'defined') | map(attribute='stdout') | map('from_json') | map(attribute='files') | flatten }}"
      when: ansible_diff_mode and files | length > 0
