# An exporter must keep its flow while it pauses.
rules:
  - {name: flows, protocol: udp, listen: "0.0.0.0:2055", backends: ["10.0.0.1:2055"],
     udp: {answers: 0}, on_down: keep}
