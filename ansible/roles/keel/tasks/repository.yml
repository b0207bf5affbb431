---
# The files of "Using a repository" in docs/install.md.
- name: Add keel's repository
  ansible.builtin.copy:
    dest: "{{ item.path }}"
    content: "{{ item.text }}"
    mode: "0644"
  loop:
    - path: /etc/apt/keyrings/keel.asc
      text: "{{ lookup('file', keel_repository_key | expanduser | realpath, rstrip=false) }}"
    - path: /etc/apt/preferences.d/keel.pref
      text: "{{ lookup('file', 'keel.pref', rstrip=false) }}"
    - path: /etc/apt/sources.list.d/keel.sources
      text: |
        Types: deb
        URIs: {{ keel_repository }}
        Suites: ./
        Signed-By: /etc/apt/keyrings/keel.asc
  loop_control:
    label: "{{ item.path }}"
