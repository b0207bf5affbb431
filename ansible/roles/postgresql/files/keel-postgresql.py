# Written by the playbook keel.cluster.postgresql.
"""A plugin for unattended-upgrades, which loads it after all of apt's configuration.

So the exceptions for PostgreSQL hold even if a file there has `#clear Unattended-Upgrade;`.
"""

import shutil
from pathlib import Path

import apt_pkg

apt_pkg.read_config_file(apt_pkg.config, "/etc/apt/apt.conf.d/15keel-postgresql")
# Python has just cached this file's bytecode, which would outlive the file.
shutil.rmtree(Path(__file__).with_name("__pycache__"), ignore_errors=True)
