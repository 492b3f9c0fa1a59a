# Assertions for the suites. None of them accepts an empty expected value, so a check cannot pass
# because the command that should have produced the value failed.

FAILED_MARKER=/tmp/suite-failed
# A slower machine sets this on the kernel command line.
TIMEOUT_FACTOR=${TIMEOUT_FACTOR:-1}

# fail NAME DETAILS: reports a failed check.
fail() {
    touch $FAILED_MARKER
    echo "FAIL $1: $(echo "$2" | tail -n 12 | tr '\n' '|')"
    return 1
}

# check NAME COMMAND...: passes if the command succeeds; otherwise prints its output.
check() {
    check_name=$1
    shift
    if check_output=$("$@" 2>&1); then
        echo "PASS $check_name"
    else
        fail "$check_name" "$check_output"
    fi
}

# require NAME COMMAND...: like check, but a failure aborts the suite.
require() {
    check "$@" || exit 1
}

not_empty() {
    [ -n "$1" ] || { echo "the expected value is empty"; return 1; }
}

# equals EXPECTED ACTUAL
equals() {
    not_empty "$1" || return
    [ "$1" = "$2" ] || { echo "expected '$1', got '$2'"; return 1; }
}

# file_equals EXPECTED FILE
file_equals() {
    equals "$1" "$(cat "$2")"
}

# contains SUBSTRING TEXT
contains() {
    not_empty "$1" || return
    case $2 in *"$1"*) ;; *) echo "expected '$1' in '$2'"; return 1 ;; esac
}

# has_line LINE TEXT: one line of the text is exactly LINE.
has_line() {
    not_empty "$1" || return
    echo "$2" | grep -qxF -- "$1" || { echo "expected the line '$1' in '$2'"; return 1; }
}

# prints SUBSTRING COMMAND...: the command succeeds and its output contains the substring.
prints() {
    expected=$1
    shift
    output=$("$@" 2>&1) || { echo "$output"; return 1; }
    contains "$expected" "$output"
}

# fails_with SUBSTRING COMMAND...: the command fails and its output contains the substring.
fails_with() {
    expected=$1
    shift
    output=$("$@" 2>&1) && { echo "unexpected success: $output"; return 1; }
    contains "$expected" "$output"
}

# process_exists PID
process_exists() {
    not_empty "$1" && test -d "/proc/$1"
}

# within SECONDS COMMAND...: retries the command until it succeeds or the timeout expires.
within() {
    timeout=$(($1 * TIMEOUT_FACTOR))
    shift
    deadline=$(($(cut -d. -f1 /proc/uptime) + timeout))
    until last_output=$("$@" 2>&1); do
        if [ "$(cut -d. -f1 /proc/uptime)" -ge $deadline ]; then
            echo "timed out after $timeout s: $last_output"
            return 1
        fi
        sleep 0.3
    done
}

# engine_tests [FILTER...]: runs the engine's test binary and reports each test as a check.
engine_tests() {
    SWARM_BIN_DIR=/usr/local/bin \
        /vm/engine-tests --include-ignored --test-threads 2 "$@" >/tmp/engine-tests.log 2>&1
    engine_status=$?
    sed -n 's/^test \(.*\) \.\.\. ok$/PASS engine: \1/p' /tmp/engine-tests.log
    if [ $engine_status -ne 0 ] || ! grep -q '^test .* ok$' /tmp/engine-tests.log; then
        sed -n '/^failures:/,$s/^/    /p' /tmp/engine-tests.log
        fail "engine tests" "$(tail -n 12 /tmp/engine-tests.log)"
    fi
}
