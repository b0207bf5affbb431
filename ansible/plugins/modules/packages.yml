---
DOCUMENTATION:
  module: packages
  short_description: Install packages with apt-get
  description:
    - Finishes an interrupted installation, updates apt's indexes, and installs the missing packages.
    - Waits for apt's locks, and only warns of an unrelated dead source. The host needs no Python.
    - Check mode does not update the indexes.
  author: keel maintainers
  options:
    names:
      description: The names of the packages, or the absolute paths of package files on the host.
      type: list
      elements: str
      required: true
    upgrade:
      description: Also upgrade those that are installed. The task then fails if a source of theirs is dead.
      type: bool
      default: false
    recommends:
      description: Also install the recommended packages, unless the host's settings for apt forbid that.
      type: bool
      default: false
    download_only:
      description: Only download the packages, and report what would be installed.
      type: bool
      default: false
    lock_seconds:
      description: How long each command of apt waits for a lock.
      type: int
      default: 600

EXAMPLES: |
  - name: Install HAProxy
    keel.cluster.packages:
      names: [haproxy]

RETURN:
  packages:
    description: The packages that were installed or upgraded, or that would be.
    type: list
    elements: str
    returned: success
