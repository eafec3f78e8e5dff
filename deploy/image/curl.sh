#!/bin/sh
# Stands in for curl in health checks, by wget: curl's libraries would add a third to the image.
set -eu

usage() {
    echo "curl: this image only has \`curl [-fsSkLI] [-m SECONDS] [-o FILE] URL\`; as a health check, use \`flotilla ready\`" >&2
    exit 2
}

long=fail,silent,show-error,insecure,location,head,max-time:,connect-timeout:,output:,noproxy:
words=$(getopt -o fsSkLIm:o: -l "$long" -- "$@") || usage
eval "set -- $words"
fails='' seconds=60 output=- head=''
while [ "$1" != -- ]; do
    case $1 in
    -f | --fail) fails=yes ;;
    -m | --max-time | --connect-timeout) seconds=$2 && shift ;;
    -o | --output) output=$2 && shift ;;
    -I | --head) head=yes ;;
    --noproxy) shift ;;
    esac
    shift
done
[ $# = 2 ] || usage

{ error=$(wget -q ${head:+-S --spider} -Y off -T "$seconds" -O "$output" "$2" 2>&1 >&3); } 3>&1 && error="ok
$error"
[ -z "$head" ] || echo "$error" | sed -n 's/^  //p'
case $fails:$error in
:ok* | yes:ok* | :*'server returned error'*) exit 0 ;;
*'server returned error'*) code=22 ;;
*) code=7 ;;
esac
echo "$error" >&2
exit $code
