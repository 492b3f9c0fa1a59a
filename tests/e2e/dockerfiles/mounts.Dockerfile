FROM busybox AS tools
RUN mkdir -p /opt/tool/bin && echo tool > /opt/tool/bin/tool && chown 3:4 /opt/tool/bin/tool

FROM busybox
# Create the mount points first: newer Docker releases remove automatically created mount points, but 20.10 does not.
RUN mkdir -p /opt/tool /root/.cache/pip /scratch /var/cache/apt /var/lib/shop
WORKDIR /app
RUN --mount=type=bind,source=requirements.txt,target=requirements.txt \
    --mount=type=cache,target=/root/.cache/pip \
    cp requirements.txt installed && touch /root/.cache/pip/wheel
RUN --mount=type=bind,target=. ls | wc -l > /count
RUN --mount=type=bind,from=tools,source=/opt/tool,target=/opt/tool,rw \
    echo lost > /opt/tool/bin/new && ls -ln /opt/tool/bin/tool | awk '{ print $3, $4 }' > /owner
RUN --mount=type=tmpfs,target=/scratch --mount=type=cache,id=apt,target=/var/cache/apt,sharing=locked,mode=0700 \
    touch /scratch/x /var/cache/apt/y && stat -c %a /var/cache/apt > /mode
RUN --mount=type=cache,target=/var/lib/shop,uid=7,gid=8 stat -c '%u %g' /var/lib/shop > /cache-owner
RUN --mount=type=cache,from=tools,source=/opt/tool,target=/opt/tool cp /opt/tool/bin/tool /opt/tool/kept
RUN --mount=type=cache,from=tools,source=/opt/tool,target=/opt/tool grep -q tool /opt/tool/kept
RUN --mount=from=scratch,target=/scratch test -z "$(ls /scratch)"
COPY --from=scratch / /app/
RUN --mount=type=secret,id=none cat /run/secrets/none 2>/dev/null || echo 'no secret' > /secret
