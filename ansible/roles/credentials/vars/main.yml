---
_keel_credentials_name: "{{ lookup('keel.cluster.variable', 'credentials_name') }}"
_keel_credentials_owner: "{{ lookup('keel.cluster.variable', 'credentials_owner') }}"
_keel_credentials_run: "{{ lookup('keel.cluster.variable', 'credentials_run') }}"
