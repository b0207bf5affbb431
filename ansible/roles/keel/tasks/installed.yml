---
# vars/main.yml draws its conclusions from this output.
- name: Look for keel
  ansible.builtin.raw: sh -c {{ _keel_script | quote }}
  vars:
    _keel_script: |
      dpkg-query --show --showformat '<${Package} ${db:Status-Status}>' keel keel-overlay-etcd
      if [ -e /var/lib/keel/mesh/genesis ]; then echo '<member>'; fi
  register: _keel_package
  check_mode: false
  changed_when: _keel_package_names is not subset(_keel_package.stdout | regex_findall('<([a-z-]+) installed>'))
