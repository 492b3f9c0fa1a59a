# Fish completion for swarmctl.
complete --command swarmctl --no-files --keep-order --arguments '(swarmctl __complete fish (commandline --current-process --tokenize --cut-at-cursor) (commandline --current-token --cut-at-cursor) 2>/dev/null)'
