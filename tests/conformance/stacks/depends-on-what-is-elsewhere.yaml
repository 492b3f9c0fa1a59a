# expect: {"ok": true, "warnings_contain": ["services.app.depends_on.proxy: ignored: service \"proxy\" is not defined in this stack"], "services": {"app": {"waits_for": ["stack_db"]}}}
services:
  app: {image: app, depends_on: [proxy, db]}
  db: {image: postgres}
