# expect: {"ok": true, "warnings_contain": ["services.app.build: ignored: build skipped because"], "services": {"app": {"image": "team/app:1"}}}
services:
  app: {build: {context: ., args: {A: "1"}}, image: "team/app:1"}
