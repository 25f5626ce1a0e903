admin: {metrics: "0.0.0.0:9090"}
rules:
  - {name: all, listen: "0.0.0.0:22", listen_via: {port: 4746}, backends: ["10.0.0.1:22"]}
  - {name: wide, listen: "192.0.2.1:1000-3000", listen_via: {port: 4746}, backends: ["10.0.0.1:22"]}
  - {name: link, listen: "[fe80::1%lo]:22", listen_via: {port: 4746}, backends: ["10.0.0.1:22"]}
  - {name: fine, listen: "192.0.2.1:9090", listen_via: {port: 4746}, backends: ["10.0.0.1:22"]}
