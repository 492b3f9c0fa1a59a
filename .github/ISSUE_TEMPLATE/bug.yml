name: Bug report
description: A command, a cluster or a Docker client does not work as documented.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Check `docs/known-issues.md` first. Do not report a vulnerability here: follow `SECURITY.md`.
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: The commands and the smallest Compose file that show the problem. Remove secrets and join tokens.
    validations:
      required: true
  - type: textarea
    id: result
    attributes:
      label: Expected and actual result
      description: Include the complete error. If Docker behaves differently, add its version and output.
    validations:
      required: true
  - type: textarea
    id: environment
    attributes:
      label: Environment
      description: The output of `swarmctl version` and `uname -rm`, the distribution, and the number of nodes.
    validations:
      required: true
  - type: textarea
    id: diagnosis
    attributes:
      label: Diagnosis
      description: >-
        The output of `swarmctl doctor`. You can also attach the archive from `swarmctl support-bundle`.
        Review it first, because it contains hostnames, addresses and logs, and this issue is public.
