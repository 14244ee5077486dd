#!/usr/bin/env bash
# Checks the shipped units, alert rules and compose file without running them. Takes a few seconds, and needs root.
#
#   cluster/tests/install/validate.sh
set -euo pipefail
cd "$(dirname "$0")/../../.."
.ci/need promtool:prometheus systemd-analyze:systemd
deploy=cluster/deploy

promtool test rules $deploy/prometheus/alerts_test.yml
promtool check config $deploy/prometheus/prometheus.yml
promtool check config --syntax-only $deploy/container/prometheus.yml

while read -r alert; do
    grep -q "alertname: $alert$" $deploy/prometheus/alerts_test.yml || { echo "no test fires $alert" && exit 1; }
    grep -q "\`$alert\`" docs/reference/alerts.md ||
        { echo "docs/reference/alerts.md does not explain $alert" && exit 1; }
done < <(sed -n 's/.*- alert: //p' $deploy/prometheus/alerts.yml)
while read -r anchor; do
    grep -qix "## ${anchor//-/ }" docs/reference/alerts.md ||
        { echo "docs/reference/alerts.md has no section $anchor" && exit 1; }
done < <(sed -n 's/.*runbook: docs\/reference\/alerts.md#//p' $deploy/prometheus/alerts.yml)

cluster/tests/install/compose.sh -f $deploy/container/compose.yaml config --quiet

# systemd-analyze requires the units' programs to exist, and only warns about a misspelt setting.
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
for program in usr/bin/{registry-node,balancer,registryctl,flock} usr/sbin/{keepalived,nft} usr/lib/flux/first-start bin/{kill,sh}; do
    install -D /bin/true "$root/$program"
done
mkdir -p "$root/usr/lib/systemd"
cp -r /lib/systemd/system "$root/usr/lib/systemd/"
cp $deploy/systemd/*.{path,service,socket,timer} "$root/usr/lib/systemd/system/"
findings=$(systemd-analyze verify --root "$root" --man=no flux-{registry,balancer,run@web,prepare@1,refresh,float,float-guard,firewall}.service \
    flux-{balancer,prepare,firewall}.socket flux-internal@7090.socket flux-{refresh,backup}.timer flux-refresh.path 2>&1) ||
    findings+=" (failed)"
[[ -z $findings ]] || { echo "systemd-analyze verify: $findings" && exit 1; }
echo "The units, alert rules and compose file are valid."
