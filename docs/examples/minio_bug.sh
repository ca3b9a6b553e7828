#!/bin/bash
# Makes MinIO 2025-01-20 lose an acknowledged object, without the harness and without faults.
#
# Usage: unshare -rn bash minio_bug.sh
# It needs minio-server=2025.01.20.14.49.07 from conda-forge, and a curl that has --aws-sigv4. unshare gives it a network
# of its own.
#
# The script stores an object on all four drives. It then overwrites the object, hangs up after 1 to 50 ms to hit the
# commit, and reads it. It stops at the first NoSuchKey.
#
# The cause was read in the source of the tag RELEASE.2025-01-20T14-49-07Z. It was not patched, so no run confirms it.
#
# 1. Each drive commits an overwrite in RenameData (cmd/xl-storage.go), and gives up if the request has been canceled by
#    then. A client that hangs up can therefore leave some drives with the new version, and others with the old one.
# 2. Without a write quorum, renameData (cmd/erasure-object.go) undoes the commits that have succeeded. It calls
#    DeleteVersion with the options UndoWrite and OldDataDir, which restore the previous xl.meta.
# 3. On a remote drive, DeleteVersionHandler (cmd/storage-rest-server.go) receives those options, but passes on empty
#    ones. That drive deletes the object's xl.meta instead of restoring it.
# 4. If too few drives agree on a version, getObjectFileInfo (cmd/erasure-object.go) reports that the object does not
#    exist.

ip link set lo up && ip address add 10.1.1.1/32 dev lo || exit
cd "$(mktemp -d)" || exit
echo "The drives and logs are in $PWD"

export HOME=$PWD MINIO_CI_CD=on MINIO_BROWSER=off MINIO_UPDATE=off
drives=$(for n in 1 2 3 4; do echo http://10.1.1.1:900$n$PWD/drive$n; done)
for n in 1 2 3 4; do minio server --address 10.1.1.1:900$n $drives > $n.log 2>&1 & done
trap 'kill -9 $(jobs -p)' EXIT

s3() { curl -s --aws-sigv4 aws:amz:us-east-1:s3 -u minioadmin:minioadmin -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$@"; }
bucket=http://10.1.1.1:9001/bucket
until s3 -f -X PUT $bucket; do sleep 1; done
until s3 -f -X PUT -d kept $bucket/object && [ $(ls drive?/bucket/object/xl.meta | wc -l) = 4 ]; do sleep 1; done

for attempt in $(seq 500); do
  s3 -m $((attempt % 50 + 1))e-3 -X PUT -d $attempt $bucket/object
  sleep 0.1
  s3 $bucket/object | grep NoSuchKey && break
done
