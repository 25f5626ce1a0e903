rules:
  - name: a
    listen: ":80"
    backends:
      - /run/app.sock
      - unix:app.sock
      - "unix:@"
      - unix:/run/
      - unix:/run/a b
      - unix:/run/the-path-of-this-socket-has-one-hundred-and-eight-bytes-which-is-one-more-than-the-kernel-takes-12.sock
