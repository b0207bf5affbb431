---
# The port has its own unit and file, so haproxy.service and haproxy.cfg remain the operator's.
- name: Configure the local port
  ansible.builtin.template:
    src: port.cfg.j2
    dest: "{{ postgresql_port_config }}"
    mode: "0644"
    validate: /usr/sbin/haproxy -c -f %s

- name: Install the local port's unit
  ansible.builtin.template:
    src: port.service.j2
    dest: /etc/systemd/system/postgresql-port.service
    mode: "0644"
  register: postgresql_port_unit

- name: Start the local port
  ansible.builtin.systemd_service:
    name: postgresql-port
    state: started
    enabled: true
    daemon_reload: true
  when: not (ansible_check_mode and postgresql_port_unit is changed)

- name: Reload the local port
  ansible.builtin.script: load-files postgresql-port reload {{ postgresql_port_config }}
  register: postgresql_port_reload
  changed_when: "'changed' in postgresql_port_reload.stdout"

- name: Open the local port for the bridges
  ansible.builtin.command:
    cmd: ufw allow in on {{ item.name }} proto tcp to {{ item.address }} port {{ postgresql_local_port }}
  environment: {LC_ALL: C}
  loop: "{{ postgresql_open_bridges if postgresql_host.has_ufw else [] }}"
  register: postgresql_rule
  changed_when: "'Rule added' in postgresql_rule.stdout"

- name: Report the bridges that cannot reach the local port
  vars:
    postgresql_closed: "{{ postgresql_local_bridges | reject('in', postgresql_open_bridges | map(attribute='name')) }}"
  ansible.builtin.debug:
    msg: >-
      The local port is closed to {{ postgresql_closed | join(', ') }}, because another interface uses those addresses.
      Hint: compare `ip route` with postgresql_local_bridges, and correct that variable.
  when: postgresql_closed | length > 0

- name: Report that the usual port is taken
  ansible.builtin.debug:
    msg: >-
      Warning: {{ postgresql_host.other_listeners['5000'] }} listens on port 5000,
      so this host's local port is {{ postgresql_local_port }}. Hint: postgresql_local_port chooses another port.
  when: "'5000' in postgresql_host.other_listeners and postgresql_host.configured_port is none"
