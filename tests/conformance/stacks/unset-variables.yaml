# expect: {"ok": true, "warnings_contain": ["services.app.image: variable TAG is not set", "services.app.environment.TOKEN: variable TOKEN is not set"]}
services:
  app: {image: "app${TAG}", environment: [TOKEN]}
