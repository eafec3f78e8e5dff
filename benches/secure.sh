# shellcheck shell=bash
# A certificate and a token that both Flotilla and registry:2 accept. Sourced by compare.sh.

# make_certificates DIR: writes ca.pem and ca.key, and server.pem and server.key for 127.0.0.1.
make_certificates() {
  local new=(openssl req -x509 -newkey rsa:2048 -nodes -days 2)
  "${new[@]}" -subj /CN=bench -keyout "$1/ca.key" -out "$1/ca.pem"
  "${new[@]}" -subj /CN=server -keyout "$1/server.key" -out "$1/server.pem" -CA "$1/ca.pem" -CAkey "$1/ca.key" \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
}

base64url() { basenc --base64url -w 0 | tr -d =; }

# make_token DIR: prints a token of the issuer and the service `bench`, signed with the key of the CA.
make_token() {
  local id header claims
  # The key id in the form of libtrust.
  id=$(openssl pkey -in "$1/ca.key" -pubout -outform DER | openssl dgst -sha256 -binary | base32 | cut -c 1-48 |
    sed 's/..../:&/g; s/^://')
  header=$(printf '{"typ":"JWT","alg":"RS256","kid":"%s"}' "$id" | base64url)
  claims=$(printf '{"iss":"bench","aud":"bench","sub":"load","nbf":%d,"exp":%d,"access":[%s]}' "$EPOCHSECONDS" \
    $((EPOCHSECONDS + 86400)) '{"type":"repository","name":"bench/load","actions":["pull","push"]}' | base64url)
  echo "$header.$claims.$(printf %s "$header.$claims" | openssl dgst -sha256 -sign "$1/ca.key" | base64url)"
}
