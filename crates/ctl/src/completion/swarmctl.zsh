#compdef swarmctl
# Zsh completion for swarmctl.
_swarmctl() {
    local line
    local -a full prefixes
    for line in "${(@f)$(swarmctl __complete zsh "${(@Q)words[1,CURRENT]}" 2>/dev/null)}"; do
        case "${line%%:*}" in
            '') ;;
            # Do not append a space to a partial completion such as `key=` or `dir/`.
            *[=/\\]) prefixes+=("$line") ;;
            *) full+=("$line") ;;
        esac
    done
    (( $#full )) && _describe -V swarmctl full
    (( $#prefixes )) && _describe -V swarmctl prefixes -S ''
}

# When autoloaded from $fpath, run the completion immediately.
if [[ ${funcstack[1]} == _swarmctl ]]; then
    _swarmctl "$@"
else
    compdef _swarmctl swarmctl
fi
