---
# Neither Ansible's modules nor `systemctl enable` sync their changes. A sync of all file systems would
# also wait for a repository that hangs.
- name: Sync the changes to the disk
  ansible.builtin.command:
    cmd: sync --file-system /etc /usr/local /var/lib
  changed_when: false
