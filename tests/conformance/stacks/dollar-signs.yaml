# env: {"SECRET": "a$b$$c"}
# expect: {"ok": true, "warnings": [], "services": {"app": {"labels": {"default": "me:$2y$05$abc/def", "doubled": "me:$apr1$x"}, "env": {"DB_PASSWORD": "tiger$Forest9", "HASH": "$apr1$Qx7d$abcDEF", "FROM_HERE": "a$b$$c", "BLANKS": "a # b  "}}}}
services:
  app:
    image: app
    env_file: [{path: dollar-signs.env, format: raw}]
    environment: {FROM_HERE: "${SECRET}"}
    deploy:
      labels:
        default: "${USERS:-me:$2y$05$abc/def}"
        doubled: me:$$apr1$$x
