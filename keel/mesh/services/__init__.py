"""The operator's services: their health, their names in /etc/hosts, and their keys in etcd."""
