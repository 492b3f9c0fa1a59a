# Pull requests for dependency updates. The test tools in xtask/src/setup are updated manually.
version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: weekly
    # Malicious releases are usually withdrawn within days. Security updates are not delayed.
    cooldown:
      default-days: 7
    groups:
      compatible:
        update-types: [minor, patch]
        # An update of these can change the stored format or the consensus, so each is reviewed separately.
        exclude-patterns: ["openraft*", redb, sled]

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
