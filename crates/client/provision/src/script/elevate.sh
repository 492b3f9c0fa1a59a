# Replaces the shell with a root shell. This is one compound command, so the shell has read all of it before sudo reads
# the password. The prompt is a marker, so that the client sends a password only if sudo asks for one.
{
    exec 2>&1
    start='echo "@@swarmctl:ok"; exec sh'
    [ "$(id -u)" != 0 ] || exec sh -c "$start"
    command -v sudo >/dev/null || {
        echo "the user is not root, and sudo is not installed"
        exit 1
    }
    exec sudo -S -p '@@swarmctl:password
' sh -c "$start"
}
