---
- name: Provide the credentials of {{ _keel_credentials_name }}
  vars:
    _keel_credentials_command: >-
      {{ ['mesh', 'etcd', 'credentials', _keel_credentials_name, '--owner', _keel_credentials_owner | string]
         + (['--run', _keel_credentials_run] if _keel_credentials_run else []) }}
  block:
    - name: Compare the credentials
      keel.cluster.run:
        command: "{{ _keel_credentials_command + ['--dry-run'] }}"
        read_only: true
      register: _keel_credentials_plan

    # keel reports `waiting` while it cannot reach the signer.
    - name: Install the credentials
      keel.cluster.run:
        command: "{{ _keel_credentials_command }}"
      when: _keel_credentials_plan.json.steps | length > 0
      register: _keel_credentials_result
      until: "'waiting' not in _keel_credentials_result.json"
      retries: 12
