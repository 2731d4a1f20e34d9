#!/usr/bin/env bash
# Boots a virtual machine with persistent memory and RDMA, runs a command in it as root, and prints what it says. The machine
# sees the files of this one, and its changes are gone afterwards, except those in /mnt/memory and /mnt/disk. Debian 12, x86-64.
# usage: guest.sh NAME COMMAND...
# env: RSL_GUEST_DIR, a folder that survives between runs (default ~/.cache/rsl-guest)
#      GUEST_NETWORK, 1 or 2: joins two guests by a network, where they are 10.78.0.1 and 10.78.0.2. Start 1 first.
#
# The processor is emulated, so that it works everywhere, slowly. Debian's packages are unpacked into the folder, never installed.
set -euo pipefail
name=$1
shift
cache=${RSL_GUEST_DIR:-$HOME/.cache/rsl-guest}
root=$cache/root
libraries=$root/usr/lib/x86_64-linux-gnu:$root/lib/x86_64-linux-gnu
mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [ ! -e "$cache/complete" ]; then
    echo "getting the virtual machine" >&2
    rm -rf "$cache/debs" "$root"
    mkdir "$cache/debs"
    apt-get -qq update
    kernel=$(apt-cache depends linux-image-amd64 | sed -n 's/.*Depends: \(linux-image-.*\)/\1/p' | head -1)
    wanted="qemu-system-x86 busybox-static cpio kmod ndctl ibverbs-providers"
    # What those need and this machine lacks: libraries, and the firmware.
    needed=$(apt-cache depends --recurse --no-recommends --no-suggests --no-conflicts --no-breaks --no-replaces --no-enhances \
        $wanted | grep '^[a-z0-9]' | sort -u)
    missing=
    for package in $needed; do dpkg -s "$package" >/dev/null 2>&1 || missing="$missing $package"; done
    # shellcheck disable=SC2086
    (cd "$cache/debs" && apt-get -q download $missing $wanted "$kernel" >/dev/null)
    for package in "$cache"/debs/*.deb; do dpkg -x "$package" "$root"; done
    rm -rf "$cache/debs"
    touch "$cache/complete"
fi
version=$(ls "$root/lib/modules")
if [ ! -e "$cache/initrd.gz" ]; then
    ln -sf "$root/bin/kmod" "$cache/depmod"
    ln -sf "$root/bin/kmod" "$cache/modprobe"
    LD_LIBRARY_PATH=$libraries "$cache/depmod" -b "$root" "$version"
    first=$cache/first
    rm -rf "$first"
    mkdir -p "$first/bin" "$first/modules"
    cp "$root/bin/busybox" "$first/bin/"
    # Only what it takes to reach the files of this machine.
    for module in virtio_pci 9pnet_virtio 9p overlay; do
        LD_LIBRARY_PATH=$libraries "$cache/modprobe" -d "$root" -S "$version" --show-depends "$module" | awk '/^insmod/ {print $2}'
    done | awk '!seen[$0]++' | while read -r file; do
        # Some kernels have compressed modules.
        { xz -dcf "$file"; } >"$first/modules/$((i = ${i:-100} + 1)).ko"
    done
    cat >"$first/init" <<'INIT'
#!/bin/busybox sh
/bin/busybox mkdir -p /proc /sys /dev /lower /upper /new
for kind in proc sysfs devtmpfs; do
    to=/${kind%fs}; to=${to%tmp}
    /bin/busybox mount -t $kind $kind $to
done
for module in /modules/*; do /bin/busybox insmod $module; done
/bin/busybox mount -t 9p -o trans=virtio,version=9p2000.L,ro,cache=loose,msize=262144 files /lower
/bin/busybox mount -t tmpfs tmpfs /upper
/bin/busybox mkdir /upper/changes /upper/work
/bin/busybox mount -t overlay -o lowerdir=/lower,upperdir=/upper/changes,workdir=/upper/work overlay /new
for part in proc sys dev; do /bin/busybox mount --move /$part /new/$part; done
/bin/busybox mount -t tmpfs tmpfs /new/run
/bin/busybox chroot /new /bin/bash "$START"
/bin/busybox poweroff -f
INIT
    chmod +x "$first/init"
    (cd "$first" && find . | LD_LIBRARY_PATH=$libraries "$root/bin/cpio" --quiet -o -H newc | gzip >"$cache/initrd.gz.new")
    mv "$cache/initrd.gz.new" "$cache/initrd.gz"
fi
exec 9>&-

guest=$cache/guests/$name
mkdir -p "$guest"
for file in memory disk; do [ -e "$guest/$file" ] || truncate -s 512M "$guest/$file"; done
{
    printf 'root=%q version=%q number=%q\n' "$root" "$version" "${GUEST_NETWORK:-}"
    cat <<'START'
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/tmp LC_ALL=C
from=$root/usr/lib/x86_64-linux-gnu
mkdir -p /lib/modules /mnt/memory /mnt/disk /etc/libibverbs.d
ln -sfn "$root/lib/modules/$version" "/lib/modules/$version"
modprobe() { LD_LIBRARY_PATH=$from "$root/../modprobe" "$@"; }
modprobe -a nfit nd_pmem virtio_blk ext4
# A file system that programs can map without a copy in the page cache.
if ! mount -o dax /dev/pmem0 /mnt/memory 2>/dev/null; then
    LD_LIBRARY_PATH=$from:$root/lib/x86_64-linux-gnu "$root/usr/bin/ndctl" create-namespace -f -e namespace0.0 -m fsdax --map=mem >/dev/null
    mkfs.ext4 -F -q -b 4096 /dev/pmem0
    mkfs.ext4 -F -q /dev/vda
    mount -o dax /dev/pmem0 /mnt/memory
fi
mount /dev/vda /mnt/disk
ip link set lo up
if [ -n "$number" ]; then
    modprobe -a virtio_net crc32_generic ib_uverbs rdma_rxe cls_u32 act_gact sch_ingress
    cp -r "$from"/libibverbs* "$from"/libnl* "$root"/lib/x86_64-linux-gnu/libnl* /usr/lib/x86_64-linux-gnu/
    cp "$root/etc/libibverbs.d/rxe.driver" /etc/libibverbs.d/
    card=$(ls /sys/class/net | grep -v lo | head -1)
    ip addr add "10.78.0.$number/24" dev "$card"
    ip link set "$card" mtu 4200 up
    rdma link add rxe0 type rxe netdev "$card"
    export CARD=$card
fi
# The firmware may leave part of a line on the console.
echo
START
    printf '%q ' "$@"
} >"$guest/start.sh"

network=()
case ${GUEST_NETWORK:-} in
    1) network=(-netdev "stream,id=n,server=on,addr.type=unix,addr.path=$cache/network") ;;
    2) network=(-netdev "stream,id=n,server=off,addr.type=unix,addr.path=$cache/network") ;;
esac
[ -z "${GUEST_NETWORK:-}" ] || network+=(-device "virtio-net-pci,netdev=n,mac=52:54:00:00:00:0$GUEST_NETWORK,romfile=")
[ "${GUEST_NETWORK:-}" != 1 ] || rm -f "$cache/network"
LD_LIBRARY_PATH=$libraries exec "$root/usr/bin/qemu-system-x86_64" \
    -L "$root/usr/share/qemu" -L "$root/usr/share/seabios" -L "$root/usr/lib/ipxe/qemu" \
    -accel tcg,thread=multi -cpu max -machine pc,nvdimm=on -m 1536M,slots=2,maxmem=4G -smp 2 \
    -nographic -no-reboot -nodefaults -serial stdio -display none \
    -kernel "$root/boot/vmlinuz-$version" -initrd "$cache/initrd.gz" \
    -append "console=ttyS0 quiet panic=-1 rdinit=/init START=$guest/start.sh" \
    -object "memory-backend-file,id=memory,share=on,mem-path=$guest/memory,size=512M,align=2M" \
    -device nvdimm,id=nvdimm,memdev=memory \
    -drive "file=$guest/disk,format=raw,if=virtio,cache=writeback" \
    -fsdev "local,id=files,path=/,security_model=none,readonly=on,multidevs=remap" \
    -device virtio-9p-pci,fsdev=files,mount_tag=files \
    "${network[@]}" </dev/null
