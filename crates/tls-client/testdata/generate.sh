#!/bin/bash
# Generates the certificates, keys and stores of the TLS tests in this directory. They protect nothing.
# Needs keytool of Java 17, and OpenSSL 3.0: later versions no longer issue version 1 certificates.
set -euo pipefail
out=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"
rm -f "$out"/*.{pem,jks,p12}

touch index
printf '%s\n' '[ca]' default_ca=test '[test]' database=index new_certs_dir=. rand_serial=yes unique_subject=no \
    default_md=sha256 policy=policy '[policy]' commonName=supplied > config

ec_key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$1.key"; }
rsa_key() { openssl genpkey -quiet -algorithm RSA -out "$1.key"; }

# issue NAME COMMON-NAME ISSUER [EXTENSION]...: without extensions, the certificate has version 1.
issue() {
    local name=$1 subject=$2 issuer=$3 options=()
    shift 3
    [ -e "$name.key" ] || ec_key "$name"
    if [ $# -gt 0 ]; then printf '%s\n' "$@" > extensions; options+=(-extfile extensions); fi
    if [ "$issuer" = "$name" ]; then options+=(-selfsign); else options+=(-cert "$issuer.pem"); fi
    openssl req -new -key "$name.key" -subj "/CN=$subject" -out request
    openssl ca -batch -notext -config config -in request -keyfile "$issuer.key" -md "${digest:-sha256}" \
        -startdate "${start:-20200101000000Z}" -enddate "${end:-21200101000000Z}" "${options[@]}" -out "$name.pem" 2> /dev/null
}

# server NAME ISSUER [EXTENSION]...: a certificate for localhost, followed by its issuers other than the root.
server() {
    local name=server-$1 issuer=$2
    cp server.key "$name.key"
    issue "$name" localhost "${@:2}"
    case $issuer in
        sub-*) cat "$name.pem" "$issuer.pem" ;;
        *) cat "$name.pem" ;;
    esac > "$out/$name.pem"
}

is_ca=basicConstraints=critical,CA:TRUE
rsa_key ca; issue ca 'Test CA' ca $is_ca
issue ca-v1 'Version 1 CA' ca-v1
issue ca-constrained 'Constrained CA' ca-constrained $is_ca 'nameConstraints=permitted;DNS:example.com'
issue impostor 'Test CA' impostor $is_ca
issue sub-valid 'Valid CA' ca $is_ca
end=20210101000000Z issue sub-expired 'Expired CA' ca $is_ca
issue sub-leaf 'Not a CA' ca basicConstraints=CA:FALSE
issue sub-v1 'Version 1 leaf' ca
issue last 'Last CA' ca $is_ca,pathlen:0
issue sub-deep 'Deep CA' last $is_ca
issue ca-no-signing 'Root without signing' ca-no-signing $is_ca keyUsage=critical,digitalSignature
issue sub-no-signing 'CA without signing' ca $is_ca keyUsage=critical,digitalSignature
issue trusted-leaf 'Trusted leaf' trusted-leaf basicConstraints=critical,CA:FALSE
issue sub-policy 'Policy CA' ca $is_ca certificatePolicies=1.2.3 inhibitAnyPolicy=critical,0

ec_key server
server v1 ca
server v3 ca subjectAltName=DNS:localhost
server common-name ca basicConstraints=CA:FALSE
server other-name ca subjectAltName=DNS:other,IP:127.0.0.1
server ca-flag ca $is_ca subjectAltName=DNS:localhost
server self-signed server-self-signed $is_ca subjectAltName=DNS:localhost
server client-only ca extendedKeyUsage=clientAuth
server critical ca 1.2.3.4=critical,DER:0500
server no-signing ca keyUsage=critical,keyCertSign
server pinned server-pinned basicConstraints=critical,CA:FALSE subjectAltName=DNS:localhost
for issuer in trusted-leaf ca-no-signing sub-{no-signing,policy}; do server "by-$issuer" "$issuer" subjectAltName=DNS:localhost; done
digest=sha512 server ecdsa-sha512 sub-valid
digest=sha1 server sha1 ca
end=20210101000000Z server expired ca
start=21100101000000Z server future ca
for issuer in ca-v1 ca-constrained impostor sub-{valid,expired,leaf,v1,deep}; do server "by-$issuer" "$issuer"; done
cat last.pem >> "$out/server-by-sub-deep.pem"
cp server.key "$out/server-key.pem"
cat ca.pem ca-v1.pem ca-constrained.pem ca-no-signing.pem trusted-leaf.pem server-{pinned,self-signed,expired}.pem > "$out/trust.pem"

# Certificates that each differ in one respect from those that webpki accepts.
rsa_key adapted; issue adapted 'Adapted CA' adapted $is_ca
cp adapted.key lower-case.key; issue lower-case 'adapted ca' lower-case $is_ca
digest=sha1 server adapted-sha1 adapted subjectAltName=DNS:localhost
server adapted-any-usage adapted subjectAltName=DNS:localhost extendedKeyUsage=anyExtendedKeyUsage
server adapted-issuer-case lower-case subjectAltName=DNS:localhost
cp adapted.pem "$out/adapted-ca.pem"

rsa_key client; issue client client sub-valid
cat client.pem sub-valid.pem > "$out/client.pem"
encrypt() { openssl pkcs8 -topk8 -provider legacy -provider default -in client.key -passout pass:key-secret "${@:2}" -out "$out/key-$1.pem"; }
encrypt pbes2-aes -v2 aes-256-cbc
encrypt pbes2-3des -v2 des3 -v2prf hmacWithSHA1
encrypt sha1-3des -v1 PBE-SHA1-3DES
encrypt sha1-rc4 -v1 PBE-SHA1-RC4-128
encrypt md5-des -v1 PBE-MD5-DES
openssl rsa -in client.key -traditional -aes256 -passout pass:key-secret -out "$out/key-openssl-aes.pem" 2> /dev/null
openssl rsa -in client.key -traditional -des3 -passout pass:key-secret -out "$out/key-openssl-3des.pem" 2> /dev/null

export_client() {
    openssl pkcs12 -export -name client -inkey client.key -in client.pem -certfile sub-valid.pem "${@:2}" -out "$out/client-$1.p12"
}
export_client openssl -passout pass:store-secret
export_client openssl-legacy -passout pass:store-secret -legacy
export_client unprotected -passout pass: -keypbe NONE -certpbe NONE -nomac
openssl pkcs12 -export -nokeys -in ca.pem -passout pass:store-secret -out "$out/trust-openssl.p12"

keytool() { command keytool -J-XX:TieredStopAtLevel=1 -noprompt -storepass store-secret "$@" 2> /dev/null; }
import_client() { keytool -importkeystore -srckeystore "$out/client-openssl.p12" -srcstorepass store-secret -srcalias client "$@"; }
legacy=-J-Dkeystore.pkcs12.legacy
import_client -destkeystore "$out/client.jks" -deststoretype JKS -destkeypass key-secret
import_client -destkeystore "$out/client-keytool-legacy.p12" $legacy
keytool -importcert -file ca.pem -keystore "$out/trust.jks" -storetype JKS
keytool -importcert -file ca.pem -keystore "$out/trust-keytool.p12"
keytool -importcert -file ca.pem -keystore "$out/trust-keytool-legacy.p12" $legacy

# An EC key as Java encodes it, with a self-signed certificate; and a store with both clients.
keytool -genkeypair -alias ec -keyalg EC -dname CN=ec-client -startdate 2020/01/01 -validity 36500 -keystore "$out/client-ec.p12"
cp "$out/client-ec.p12" "$out/client-both.p12"
import_client -destkeystore "$out/client-both.p12"

# The stores of a broker that accepts both clients.
cat server-v1.pem server.key > "$out/broker-keys.pem"
{ cat ca.pem; keytool -exportcert -rfc -alias ec -keystore "$out/client-ec.p12" | tr -d '\r'; } > "$out/broker-trust.pem"
