# manual: Docker 20.10 does not support --parents, --exclude, --link or heredocs. Expected output follows the Dockerfile reference.
FROM busybox AS files
COPY --parents src/lib/*.py conf/./default.conf deep/a /parents/
COPY --exclude=*.txt --exclude=css public one.txt links/subdir /excluded/
COPY --parents --exclude=**/lib src /both/
FROM busybox
RUN mkdir /linked
COPY --link one.txt /linked/
COPY --link --from=files /parents /parents
COPY --from=files /excluded /excluded
COPY --from=files /both /both
ARG WORD="filled in"
COPY --chmod=755 <<run.sh <<'as-it-is.txt' /documents/
#!/bin/sh
echo $WORD
run.sh
$WORD
as-it-is.txt
RUN <<ONE cat > /both.txt; cat <<-TWO >> /both.txt
one $WORD
ONE
	two
TWO
