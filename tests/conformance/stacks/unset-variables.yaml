# expect: {"ok": true, "warnings_contain": ["services.app.image: variable TAG is not set"]}
services:
  app: {image: "app${TAG}", environment: [TOKEN]}
