# shellcheck shell=bash
# What the transcripts share.

# ends CODE COMMAND...
ends() {
    local code=0
    "${@:2}" || code=$?
    [ "$code" = "$1" ] || { echo "the exit code is $code, not $1"; return 1; }
}

# lacks PATTERN FILE...
lacks() { ends 1 grep -aE -e "$@"; }

# Writes zoo.cfg, with further settings.
configure() { printf '%s\n' "dataDir=$PWD/data" clientPort=2181 preAllocSize=64 "$@" >zoo.cfg; }

started() {
    echo $! >zoo.pid
    ringkeeper health --wait 60 zoo.cfg || { cat zoo.log; return 1; }
}

serve() {
    ringkeeper serve zoo.cfg >zoo.log 2>&1 &
    started
}

apache() {
    java -XX:TieredStopAtLevel=1 -Dzookeeper.admin.enableServer=false -cp "$APACHE_JARS" \
        org.apache.zookeeper.server.quorum.QuorumPeerMain zoo.cfg >zoo.log 2>&1 &
    started
}

stop() {
    kill "$(cat zoo.pid)"
    wait "$(cat zoo.pid)" || true
}

# status CURL_ARGUMENT...
status() { curl -s -o answer -w 'status %{http_code}\n' "$@"; }

# certificate NAME KEY AUTHORITY EXTENSIONS [OPTION...]: makes NAME.pem, with its key and chain, and NAME.crt.
certificate() {
    local key=(-newkey "$2") signer=(-CA "$3.crt" -CAkey "$3.key") extensions=(-extfile "$1.ext")
    [[ $2 != P-* ]] || key=(-newkey ec -pkeyopt "ec_paramgen_curve:$2")
    [ "$3" != "$1" ] || signer=(-key "$1.key")
    [ -n "$4" ] || extensions=()
    printf '%b\n' "$4" >"$1.ext"
    openssl req -new "${key[@]}" -nodes -keyout "$1.key" -subj "/O=corp/CN=$1" -out "$1.csr"
    openssl x509 -req -in "$1.csr" "${signer[@]}" "${extensions[@]}" "${@:5}" -days 90 -out "$1.crt"
    cat "$1.key" "$1.crt" >"$1.pem"
    [ "$3" = "$1" ] || cat "$3.crt" >>"$1.pem"
}

# Asks the port for TLS with the certificate NAME, by OpenSSL. NAME [OPTION...]
visit() {
    echo srvr | openssl s_client -quiet -connect 127.0.0.1:2281 -cipher DEFAULT:@SECLEVEL=0 -key "$1.key" -cert "$1.crt" \
        -cert_chain "$1.pem" "${@:2}" 2>&1 | grep -a ^Mode
}

# Starts the ensemble of README.md with the commands printed there.
given_readme() {
    eval "$(sed -n '/^ *for n in 1 2 3; do$/,/^ *done$/{s|target/release/||;p}' "${BASH_SOURCE[0]%/*}/../../../README.md")" >ensemble.log 2>&1
    for n in 1 2 3; do ringkeeper health --wait 1m ensemble/$n.cfg; done
}
