---
- name: Check the hosts
  ansible.builtin.import_tasks: survey.yml

- name: Choose the major version
  ansible.builtin.import_tasks: version.yml

- name: Look for a lost primary
  ansible.builtin.import_tasks: survivors.yml

- name: Find the passwords
  ansible.builtin.import_tasks: passwords.yml

- name: Install Patroni
  ansible.builtin.import_tasks: install.yml

- name: Bring up the database
  ansible.builtin.import_tasks: cluster.yml

- name: Watch the database
  ansible.builtin.import_tasks: watch.yml

- name: Create the users and databases
  ansible.builtin.import_tasks: objects.yml
  run_once: true # noqa: run-once[task]

- name: Say what is left to do
  ansible.builtin.import_tasks: report.yml

- name: Start the backups
  ansible.builtin.include_role:
    name: keel.cluster.postgresql_backup
    tasks_from: finish
