# Stand-ins for the commands that need a cluster. A namespace is a folder below /mnt, with a folder for each secret and
# claim, and the applied manifests.

# helm renders what it would install.
helm() {
	if [ "$1" = upgrade ]; then
		shift
		[ "$1" != --install ] || shift
		/mnt/helm template "$@" --api-versions v1/Pod >"/mnt/$4/chart.yaml"
	elif [ "$1" != test ]; then
		/mnt/helm "$@"
	fi
}

kubectl() (
	folder=/mnt/default
	if [ "$1" = -n ]; then
		folder=/mnt/$2
		shift 2
	fi

	case "$1 $2" in
	"create namespace") mkdir "/mnt/$3" ;;
	"create secret")
		mkdir "$folder/$4"
		if [ "$3" = tls ]; then
			cp "$6" "$folder/$4/tls.crt"
			cp "$8" "$folder/$4/tls.key"
		fi
		for flag; do
			case $flag in --from-file=*) cp "${flag#*=}" "$folder/$4/" ;; esac
		done
		;;
	"get secret") base64 "$folder/$3/$(printf %s "${5#*.data.}" | tr -d '\\}')" ;;
	"apply -f") cp "$3" "$folder/" ;;
	"delete pvc") rm -r "/pods/${3#data-}/var/lib/consentd" ;;
	"exec backup-files")
		shift 3
		claim=$(awk '$1 == "claimName:" { print $2 }' "$folder/backup-files.yaml")
		ln -sfn "$folder/$claim" /backups
		"$@"
		;;
	"rollout status" | "port-forward "* | "wait "* | "delete pod") ;;
	*)
		echo "no stand-in for kubectl $*" >&2
		return 1
		;;
	esac
)
