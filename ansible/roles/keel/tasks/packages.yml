---
# Installs or upgrades keel's packages, after installed.yml.
- name: Require one source of keel's packages
  ansible.builtin.assert:
    that:
      - (keel_packages | length > 0) != (keel_repository | length > 0)
      - keel_repository | length == 0 or keel_repository_key | length > 0
    fail_msg: Set either keel_packages, or keel_repository and keel_repository_key.
    quiet: true

# With only one of the files, apt would remove the other package, or take it from another source.
- name: Require both package files
  ansible.builtin.assert:
    that: keel_packages is not string and keel_packages | length in (0, 2)
    fail_msg: Set keel_packages to a list of two files, the packages keel and keel-overlay-etcd.
    quiet: true

- name: Require that the files exist
  vars:
    _keel_missing: "{{ (_keel_package_paths or [keel_repository_key | expanduser | realpath]) | reject('file') }}"
  ansible.builtin.assert:
    that: _keel_missing | length == 0
    fail_msg: >-
      This machine has no file {{ _keel_missing | join(', ') }}.
      Correct {{ 'keel_packages' if keel_packages else 'keel_repository_key' }} in the inventory.
    quiet: true

- name: Require that the file of keel-overlay-etcd can be left out
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} runs no etcd, and needs only the package keel.
      Give the files of keel_packages the names that `make packages` has printed.
  when: _keel_package_files | length != _keel_package_names | length and keel_packages | length > 0

- name: Install Python, which Ansible's modules need
  keel.cluster.packages:
    names: [python3]
    recommends: true

- name: Add keel's repository
  ansible.builtin.include_tasks: repository.yml
  when: keel_repository | length > 0

- name: Copy the package files
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ _keel_package_directory }}/"
    mode: "0644"
  loop: "{{ _keel_package_files }}"

- name: Install keel with apt
  vars:
    _keel_files: "{{ _keel_package_files | map('basename') | map('regex_replace', '^', _keel_package_directory ~ '/') }}"
  keel.cluster.packages:
    names: "{{ _keel_files or _keel_package_names }}"
    upgrade: true
    recommends: true
