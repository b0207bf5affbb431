---
- name: Reserve the ports for their users
  ansible.builtin.import_tasks: reservation.yml

# The port has its own unit and file, so haproxy.service and haproxy.cfg remain the operator's.
- name: Configure the local port
  ansible.builtin.template:
    src: port.cfg.j2
    dest: "{{ _keel_pg_port_config }}"
    mode: "0644"
    validate: /usr/sbin/haproxy -c -f %s

- name: Install the local port's unit
  ansible.builtin.template:
    src: port.service.j2
    dest: /etc/systemd/system/postgresql-port.service
    mode: "0644"
  register: _keel_pg_port_unit

- name: Start the local port
  ansible.builtin.systemd_service:
    name: postgresql-port
    state: started
    enabled: true
    daemon_reload: true
  when: not (ansible_check_mode and _keel_pg_port_unit is changed)

- name: Reload the local port
  ansible.builtin.script: load-files postgresql-port reload {{ _keel_pg_port_config }}
  register: _keel_pg_port_reload
  changed_when: "'changed' in _keel_pg_port_reload.stdout"

- name: Open the local port for the bridges
  ansible.builtin.command:
    cmd: ufw allow in on {{ item.name }} proto tcp to {{ item.address }} port {{ _keel_pg_local_port }}
  environment: {LC_ALL: C}
  loop: "{{ _keel_pg_open_bridges if _keel_pg_host.has_ufw else [] }}"
  register: _keel_pg_rule
  changed_when: "'Rule added' in _keel_pg_rule.stdout"

- name: Sync the local port's files to the disk
  ansible.builtin.import_tasks: sync.yml

- name: Report the bridges that cannot reach the local port
  vars:
    _keel_pg_closed: "{{ _keel_pg_local_bridges | reject('in', _keel_pg_open_bridges | map(attribute='name')) }}"
  ansible.builtin.debug:
    msg: >-
      The local port is closed to {{ _keel_pg_closed | join(', ') }}, because another interface uses those addresses.
      Hint: compare `ip route` with postgresql_local_bridges, and correct that variable.
  when: _keel_pg_closed | length > 0

- name: Report that the usual port is taken
  ansible.builtin.debug:
    msg: >-
      Warning: {{ _keel_pg_host.other_listeners['5000'] }} listens on port 5000,
      so this host's local port is {{ _keel_pg_local_port }}. Hint: postgresql_local_port chooses another port.
  when: "'5000' in _keel_pg_host.other_listeners and _keel_pg_host.configured_port is none"
