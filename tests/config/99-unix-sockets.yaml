rules:
  - name: a
    listen: ":80"
    source: 10.0.0.9
    health_check: {protocol: http}
    backends:
      - unix:/run/app.sock
      - unix:/run/App.sock
      - {addr: "unix:@app", check: {address: 127.0.0.1, port: 81}}
      - unix:@app@
      - unix:80
