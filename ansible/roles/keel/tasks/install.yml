---
# Installs keel where it is missing. Only upgrade.yml changes an installed keel.
- name: Look for keel
  ansible.builtin.raw: dpkg-query --show --showformat '${Status}' keel-overlay-etcd || true
  register: keel_package
  check_mode: false
  changed_when: "'ok installed' not in keel_package.stdout"

# Check mode cannot go further on such a host, which may even lack Python.
- name: Install keel
  ansible.builtin.include_tasks: packages.yml
  when: keel_package is changed and not ansible_check_mode
