"""A plugin for unattended-upgrades, which loads it after all of apt's configuration.

So the exception for etcd holds even if a file there has `#clear Unattended-Upgrade;`.
"""

import shutil
from pathlib import Path

import apt_pkg

apt_pkg.config.set("Unattended-Upgrade::Package-Blacklist::", "^etcd-server$")
# Python has just cached this file's bytecode, which would outlive the file.
shutil.rmtree(Path(__file__).with_name("__pycache__"), ignore_errors=True)
