---
# docs/ansible.md describes these variables, and keel_endpoints, keel_etcd, keel_site, keel_services
# and keel_recovery_key.
keel_packages: []
keel_repository: ""
keel_repository_key: ""
keel_spec: {}
keel_wait: 10m
