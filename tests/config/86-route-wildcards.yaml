rules:
  - name: web
    listen: "0.0.0.0:443"
    sni:
      - backends: ["10.0.0.1:443"]
        names:
          - "****"
          - "**."
          - "**a*b**"
          - "***.org"
          - a.**.org
          - .a**
          - "**a..org"
          - .example.org
          - www.*
          - "*example.org"
          - ~^www\d
