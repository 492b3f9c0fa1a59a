name: Feature request
description: A task that is impossible or unnecessarily difficult.
labels: [enhancement]
body:
  - type: textarea
    id: problem
    attributes:
      label: Problem
      description: What are you trying to do, and how do you do it today?
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: Proposal
      description: The commands or Compose keys that you would like to use. Mention an equivalent in Docker or Kubernetes.
