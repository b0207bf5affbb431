---
# Each variable also has a name that begins with `keel_`, which takes precedence.
# The role also needs credentials_name and credentials_owner. The owner must exist.
# keel runs this command as root after it has installed or renewed the certificate.
credentials_run: ""
