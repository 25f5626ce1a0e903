rules:
  - name: tcp
    listen: udp://:5353
    backends: ["tcp://10.0.0.1:53", {addr: "udp://10.0.0.2:53"}, {service: "tcp://web:80"}]
    sni: {names: a, backends: "udp://10.0.0.3:53", retries: 1}
  - {name: udp, protocol: udp, listen: ["udp://:5354", "tcp://:5355"], backends: "tcp://a:53"}
