rules:
  - name: a
    listen: ":443"
    sni:
      - {names: ["\x1b", b.org], backends: ["no port", {addr: "10.0.0.1:1", check: 5}], retries: 1}
      - {names: [[c.org]], backends: [{}], health_check: {steps: [5], headers: [""]}}
