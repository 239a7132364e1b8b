#!/bin/sh
# Prints deploy/kubernetes/consentd.yaml: the chart with its default values.
set -eu
objects=$(.tools/helm template consentd deploy/kubernetes -n default --set image.tag=latest)

echo '# A cluster of three replicas. "make generate" renders this file from the chart: change templates/ instead.'
echo '# In your own copy, replace the image by that of your registry, as operations.md says.'
# Versions of Helm differ in their blank lines. Helm doesn't manage these objects, and the user chooses their version
# and namespace.
printf '%s\n' "$objects" | sed -e '/^# Source: /d' -e '/^$/d' \
	-e '/^ *helm.sh\/chart:/d' -e '/^ *app.kubernetes.io\/managed-by:/d' -e '/^ *app.kubernetes.io\/version:/d'
