# expect: {"ok": true, "warnings_contain": ["dollar sign is treated literally"]}
services:
    proxy:
        image: ${PROXY_IMAGE:-proxy}
        env_file: exported-variables.env
