#!/bin/sh
# CGI program that serves the repositories next to the web root. Files in that directory simulate faults: `down` fails every
# request, and `hold` delays fetches, but not polls, and reports them by creating `held`.
dir=${SCRIPT_FILENAME%/www/*}
if [ -e "$dir/down" ]; then
    printf 'Status: 503 Service Unavailable\r\n\r\n'
    exit
fi
request=$(mktemp "$dir/request.XXXXXX")
head -c "${CONTENT_LENGTH:-0}" >"$request"
while [ -e "$dir/hold" ] && grep -qa 'want ' "$request"; do
    touch "$dir/held"
    sleep 0.05
done
GIT_PROJECT_ROOT=$dir GIT_HTTP_EXPORT_ALL=1 git http-backend <"$request"
rm -f "$request"
