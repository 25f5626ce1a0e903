rules:
  - name: hosts
    listen: "example.org:80"
    backends: ["300.1.1.1:80", "[::g]:80", ":80", "10.0.0.1:", "http://a:80", "a b:80", "::1:80", "-a:80", "[::1]:0", "1.2.3:80"]
