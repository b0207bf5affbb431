---
# Invariant: a standby that may lack acknowledged commits is promoted only if postgresql_promote names it.
- name: Ask whether Patroni can choose a primary
  run_once: true # noqa: run-once[task]
  block:
    # If no member with etcd responds, the run goes on, and promotes nobody.
    - name: Read Patroni's keys
      vars:
        postgresql_with_etcd: >-
          {{ postgresql_surveys | selectattr('postgresql_status.json.etcd.members') | map(attribute='inventory_hostname')
             + postgresql_etcd_hosts | select('in', groups.all) }}
      ansible.builtin.shell: eval "$(keel mesh etcd env)" && etcdctl get --prefix /service/keel/ --write-out json
      delegate_to: "{{ postgresql_with_etcd | first | default(inventory_hostname) }}"
      ignore_unreachable: true
      register: postgresql_keys
      check_mode: false
      changed_when: false
      failed_when: false

    - name: Look for standbys that Patroni will not promote
      vars:
        postgresql_has_data: >-
          {{ dict(postgresql_surveys | map(attribute='postgresql_status.json.self.name')
                  | zip(postgresql_surveys | map(attribute='postgresql_host.has_data'))) }}
      ansible.builtin.set_fact:
        postgresql_stranded: >-
          {{ postgresql_keys.stdout | default('') | keel.cluster.postgresql_stranded_standbys(postgresql_has_data) }}

    - name: Require consent to a loss of commits
      ansible.builtin.fail:
        msg: >-
          The primary is gone, and the database is left only on {{ postgresql_stranded | join(', ') }}.
          A missing standby may have confirmed the newest commits, so a promotion may lose those commits.
          Hint: if another host still has the database, start that host, and include it in the run.
          To accept the loss, run the playbook with `-e postgresql_promote={{
            postgresql_stranded[0] if postgresql_stranded | length == 1 else 'NAME' }}`.
          {%- if postgresql_stranded | length > 1 %}
          Choose the host with the least lag in `{{ postgresql_patronictl | join(' ') }} list`.
          {%- endif %}
      when: postgresql_stranded | length > 0 and postgresql_promote not in postgresql_stranded
