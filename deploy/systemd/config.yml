# One node with its blobs in a directory. `flotilla config check /etc/flotilla/config.yml` prints all settings.
version: 0.1
http:
  # Everybody who reaches this address can push. Set up `auth` and `http.tls` before you write `:5000`.
  addr: localhost:5000
  debug:
    addr: localhost:5001
storage:
  filesystem:
    rootdirectory: /var/lib/flotilla-store
  delete:
    enabled: true
cluster:
  datadir: /var/lib/flotilla
  addr: 127.0.0.1:5100
