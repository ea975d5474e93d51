#!/usr/bin/env bash
# real_node.sh CGROUP... is the first process in the namespaces of a Kubernetes node. It runs in the folder with the node's configuration.
# Before it starts anything, it takes away the write access to the host's files, devices in /sys, kernel settings and other cgroups.
set -euo pipefail
(($$ == 1)) || { echo "Only real_node.py may run this script." >&2 && exit 2; }
hostname "$NODE_NAME"

mkdir cgroups lib log
mount --bind "$PWD" "$PWD"
cd "$PWD"
mount --types tmpfs tmpfs cgroups
for cgroup; do
  hierarchy=$(cut --delimiter=/ --fields=5 <<<"$cgroup")
  mount --bind --mkdir "$cgroup" "cgroups/$hierarchy"
done
umount --recursive /sys
mount --types sysfs sysfs /sys
mount --rbind cgroups /sys/fs/cgroup
umount --recursive cgroups

mount --bind lib /var/lib
mount --bind log /var/log
mount --types tmpfs tmpfs /run
# The network settings belong to the test's network namespace.
for path in /proc/sys /proc/sys/net; do mount --bind $path $path; done
for path in / /sys /proc/sys; do mount --options remount,bind,ro $path; done

# A kubelet insists on these settings, which hold for the whole machine. It reads them from ordinary files here.
while read -r setting value; do
  echo "$value" >"/run/${setting##*/}"
  mount --bind "/run/${setting##*/}" "/proc/sys/$setting"
done <<SETTINGS
kernel/keys/root_maxbytes 25000000
kernel/keys/root_maxkeys 1000000
kernel/panic 10
kernel/panic_on_oops 1
vm/overcommit_memory 1
vm/panic_on_oom 0
SETTINGS
# The volumes that the kubelet mounts must reach the containers.
mount --make-rshared /

# cAdvisor looks for containerd at the usual path.
mkdir /run/containerd
ln --symbolic "$PWD/containerd.sock" /run/containerd/

export TMPDIR=/run
containerd --config containerd.toml &>containerd.log &
kube-proxy --config kube-proxy.json &>kube-proxy.log &
coredns &>coredns.log &
# The test writes to this pipe once containerd has the images.
read -r <images-imported
kubelet --config kubelet.json --kubeconfig kubeconfig --node-ip "$NODE_ADDRESS" --node-labels "$NODE_LABELS" &>kubelet.log &
wait -n
