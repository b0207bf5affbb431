---
DOCUMENTATION:
  module: postgresql_program
  short_description: Run one of the collection's programs for the database
  description:
    - Sends the package C(keel_postgresql) to the host, and runs one of its programs from memory.
    - Only the collection's roles use this action. The programs may change with each release.
  author: keel maintainers
  options:
    command:
      description: The program's name, and its arguments.
      type: list
      elements: str
      required: true
    stdin:
      description: The standard input. It is sent over SSH, and is written to no file.
      type: str
    read_only:
      description: The program changes nothing, so it also runs in check mode.
      type: bool
      default: false

EXAMPLES: |
  - name: Ask whether the database can spare this host
    keel.cluster.postgresql_program:
      command: [cluster_health.py, spare]
      read_only: true

RETURN:
  rc:
    description: The exit status. Any other status than 0 fails the task.
    type: int
    returned: always
  stdout:
    description: The standard output. C(stdout_lines) has its lines.
    type: str
    returned: always
  stderr:
    description: The standard error. C(stderr_lines) has its lines.
    type: str
    returned: always
