# A list may be empty, but a key without a value is more likely a mistake.
rules:
  - name: a
    listen: "0.0.0.0:80"
    backends:
  - {name: b, listen: "0.0.0.0:81"}
