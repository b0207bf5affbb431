---
# Reserves the local port. On a host of the database, _keel_pg_server_addresses adds the server's ports.
- name: Write the reservation of the ports
  ansible.builtin.import_tasks: write_files.yml
  vars:
    _keel_pg_subject: the reservation of the ports
    _keel_pg_paths: ["{{ _keel_pg_reservation }}", /etc/systemd/system/postgresql-reservation.service]
    _keel_pg_texts: "{{ query('template', 'reservation.nft.j2', 'reservation.service.j2') }}"

# Every run loads the rules, because an earlier run may have been interrupted.
- name: Reserve the ports
  ansible.builtin.systemd_service:
    name: postgresql-reservation
    state: reloaded
    enabled: true
    daemon_reload: true
  when: not ansible_check_mode
  changed_when: false
