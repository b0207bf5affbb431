---
# keel upgrades the leader last. With _keel_may_postpone, _keel_plan has that refusal instead of a plan.
- name: Look for an update of etcd
  keel.cluster.run:
    command: [mesh, etcd, upgrade, --dry-run]
    refusals: "{{ ['upgrade-leader-last'] if _keel_may_postpone else [] }}"
    read_only: true
  register: _keel_plan

- name: Install the update
  when: _keel_plan.json.steps | default([]) | length > 0
  block:
    - name: Upgrade etcd
      keel.cluster.run:
        command: [mesh, etcd, upgrade]
        repeat_seconds: 300

    - name: Wait for the mesh
      ansible.builtin.import_tasks: wait.yml
