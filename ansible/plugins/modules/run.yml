---
DOCUMENTATION:
  module: run
  short_description: Run a keel command, and return its JSON document
  description:
    - Runs C(keel COMMAND --json) on the host. An error of keel fails the task with keel's hint.
  author: keel maintainers
  options:
    command:
      description: The words after C(keel).
      type: list
      elements: str
      required: true
    stdin:
      description: The standard input. It is sent over SSH, and is written to no file.
      type: str
    statuses:
      description: The exit statuses that do not fail the task.
      type: list
      elements: int
      default: [0]
    refusals:
      description: The rules of the refusals that do not fail the task.
      type: list
      elements: str
      default: []
    repeat_seconds:
      description: How long to run the command again while it exits with status 4 or 5.
      type: int
      default: 0
    read_only:
      description: The command changes nothing, so it also runs in check mode.
      type: bool
      default: false

EXAMPLES: |
  - name: Read the status
    keel.cluster.run:
      command: [mesh, status]
      read_only: true

RETURN:
  rc:
    description: The exit status.
    type: int
    returned: unless the task ignores an unreachable host
  json:
    description: The document that keel has printed. It is empty if keel has printed none.
    type: dict
    returned: always
