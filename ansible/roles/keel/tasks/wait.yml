---
- name: Wait until the members are connected, and etcd serves on the voters
  keel.cluster.run:
    command: [mesh, status, --wait, "{{ keel_wait }}"]
    read_only: true
  register: _keel_ready

- name: Show keel's warnings, and its advice about sites
  ansible.builtin.debug:
    msg: "{{ item.text }}. Hint: {{ item.remedy }}"
  loop: "{{ _keel_ready.json.warnings + _keel_ready.json.advice | default([]) | selectattr('code', 'eq', 'site-stops-etcd') }}"
  loop_control:
    label: "{{ item.code }}"
