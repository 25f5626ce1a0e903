rules:
  - name: unchecked
    listen: "10.0.0.1:8000-8010"
    backends: ["10.0.1.1", "[2001:db8::1]", ftp.example.org]
    health_check: {protocol: tcp}
  - name: checked
    listen: "10.0.0.1:8100-8110"
    backends: [{addr: "10.0.1.1", check: {port: 21}}, "10.0.1.2:21"]
    health_check: {protocol: tcp}
  - name: itself
    listen: "0.0.0.0:9000-9010"
    backends: ["127.0.0.1"]
