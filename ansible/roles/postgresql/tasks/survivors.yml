---
# Invariant: a standby that may lack acknowledged commits is promoted only if postgresql_promote names it.
- name: Ask whether Patroni can choose a primary
  run_once: true # noqa: run-once[task]
  block:
    # If no member with etcd responds, the run goes on, and promotes nobody.
    - name: Read Patroni's keys
      vars:
        _keel_pg_with_etcd: >-
          {{ _keel_pg_surveys | selectattr('_keel_pg_status.json.etcd.members') | map(attribute='inventory_hostname')
             + _keel_pg_etcd_hosts | select('in', groups.all) }}
      ansible.builtin.shell: eval "$(keel mesh etcd env)" && etcdctl get --prefix /service/keel/ --write-out json
      delegate_to: "{{ _keel_pg_with_etcd | first | default(inventory_hostname) }}"
      ignore_unreachable: true
      register: _keel_pg_keys
      check_mode: false
      changed_when: false
      failed_when: false

    - name: Look for standbys that Patroni will not promote
      vars:
        _keel_pg_has_data: >-
          {{ dict(_keel_pg_surveys | map(attribute='_keel_pg_status.json.self.name')
                  | zip(_keel_pg_surveys | map(attribute='_keel_pg_host.has_data'))) }}
        _keel_pg_question:
          listing: "{{ _keel_pg_keys.stdout | default('') }}"
          has_data: "{{ _keel_pg_has_data }}"
          with_old_data: >-
            {{ _keel_pg_surveys | selectattr('_keel_pg_host.has_old_data') | map(attribute='_keel_pg_status.json.self.name') }}
      keel.cluster.postgresql_program:
        command: [find-stranded]
        stdin: "{{ _keel_pg_question | to_json }}"
        read_only: true
      delegate_to: >-
        {{ _keel_pg_surveys | selectattr('_keel_pg_host.has_data') | map(attribute='inventory_hostname')
           | first | default(inventory_hostname) }}
      register: _keel_pg_outlook

    - name: Note those standbys
      ansible.builtin.set_fact:
        _keel_pg_stranded: "{{ _keel_pg_outlook.stdout | from_json }}"

    - name: Require consent to a loss of commits
      ansible.builtin.fail:
        msg: >-
          The primary is gone, and the database is left only on {{ _keel_pg_stranded | join(', ') }}.
          A missing standby may have confirmed the newest commits, so a promotion may lose those commits.
          Hint: if another host still has the database, start that host, and include it in the run.
          To accept the loss, run the playbook with `-e postgresql_promote={{
            _keel_pg_stranded[0] if _keel_pg_stranded | length == 1 else 'NAME' }}`.
          {%- if _keel_pg_stranded | length > 1 %}
          Choose the host with the least lag in `{{ _keel_pg_patronictl | join(' ') }} list`.
          {%- endif %}
      when: _keel_pg_stranded | length > 0 and _keel_pg_promote not in _keel_pg_stranded
