# expect: {"ok": false, "message_contains": "services.app: no image specified: set the image key"}
services:
  app: {build: .}
