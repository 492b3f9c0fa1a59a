# A stack as it is written for Traefik. BusyBox stands in for each image. The password of ann is "password".
x-busybox: &busybox
  image: busybox
  stop_signal: KILL
  networks: [public]

services:
  traefik:
    <<: *busybox
    entrypoint: [sh, -c, "mkdir /w; echo traefik > /w/index.html; exec httpd -f -p 80 -h /w", traefik]
    command:
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.constraints=Label(`traefik.constraint-label`, `public`)
      - --entrypoints.http.address=:80
      - --entrypoints.https.address=:443
      - --entrypoints.https.http.middlewares=hsts@swarm
      - --certificatesresolvers.le.acme.tlschallenge=true
    ports:
      - {target: 80, published: 80, mode: host}
      - 443:443
    # Like Traefik with open connections, it takes a while to stop.
    stop_signal: CONT
    stop_grace_period: 2s
    deploy:
      update_config: {monitor: 1ms}
      labels:
        - traefik.enable=true
        - traefik.constraint-label=public
        - traefik.http.middlewares.https-redirect.redirectscheme.scheme=https
        - traefik.http.middlewares.https-redirect.redirectscheme.permanent=true
        - traefik.http.middlewares.hsts.headers.stsSeconds=60
        - traefik.http.middlewares.admin-auth.basicauth.users=ann:$$2y$$04$$abcdefghijklmnopqrstuughE8Ev8uGFaUgY2cNEySvxngrb/Jzdm
        - traefik.http.middlewares.admin-auth.basicauth.headerField=Remote-User
        - traefik.http.middlewares.admin-auth.basicauth.removeHeader=true
        - traefik.http.routers.dashboard.rule=Host(`traefik.test`)
        - traefik.http.routers.dashboard.service=api@internal
        - traefik.http.services.dashboard.loadbalancer.server.port=8080

  # Allows the requests that have the session cookie.
  sso:
    <<: *busybox
    command:
      - sh
      - -c
      - |
        cat > /serve <<'EOF'
        while read -r line && [ $${#line} -gt 1 ]; do head="$$head $$line"; done
        case "$$head" in
          *session=valid*) status='200 OK\r\nRemote-User: bob' ;;
          *) status='302 Found\r\nLocation: https://login.test/' ;;
        esac
        printf "HTTP/1.1 $$status\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
        EOF
        exec nc -ll -p 9091 -e sh /serve
    deploy:
      update_config: {monitor: 1ms}
      labels:
        - traefik.enable=true
        - traefik.constraint-label=public
        - traefik.http.middlewares.sso.forwardauth.address=http://sso:9091/api/verify?rd=https://login.test
        - traefik.http.middlewares.sso.forwardauth.trustForwardHeader=true
        - traefik.http.middlewares.sso.forwardauth.authResponseHeaders=Remote-User,Remote-Groups

  # Responds with the head of the request.
  app:
    <<: *busybox
    command:
      - sh
      - -c
      - |
        cat > /serve <<'EOF'
        while read -r line && [ $${#line} -gt 1 ]; do head="$$head $$line"; done
        printf 'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %s\r\n\r\n%s' $${#head} "$$head"
        EOF
        exec nc -ll -p 8000 -e sh /serve
    deploy:
      update_config: {monitor: 1ms}
      labels:
        - traefik.enable=true
        - traefik.constraint-label=public
        - traefik.swarm.network=public
        - traefik.http.services.app.loadbalancer.server.port=8000
        - traefik.http.services.app.loadbalancer.healthcheck.path=/health
        - traefik.http.routers.app-http.rule=Host(`app.test`)
        - traefik.http.routers.app-http.entrypoints=http
        - traefik.http.routers.app-http.middlewares=https-redirect
        - traefik.http.routers.app.rule=Host(`app.test`)
        - traefik.http.routers.app.entrypoints=https
        - traefik.http.routers.app.tls.certresolver=le
        - traefik.http.routers.admin.rule=Host(`app.test`) && PathPrefix(`/admin`)
        - traefik.http.routers.admin.tls=true
        - traefik.http.routers.admin.middlewares=admin-auth@swarm
        - traefik.http.routers.account.rule=Host(`app.test`) && PathPrefix(`/account`)
        - traefik.http.routers.account.tls=true
        - traefik.http.routers.account.middlewares=sso,strip
        - traefik.http.middlewares.strip.stripprefix.prefixes=/account
        - traefik.http.routers.billing.rule=Host(`app.test`) && PathPrefix(`/billing`)
        - traefik.http.routers.billing.tls=true
        - traefik.http.routers.billing.middlewares=digest
        - traefik.http.middlewares.digest.digestauth.users=ann:realm:0123456789abcdef

networks:
  public:
