# Makes a small file system in $pool, with the sparse file `lun` in it. That has
# an ext4 whose journal has all its blocks, as it has after some use.
mkdir -p $pool
mount -t tmpfs -o size=32M pool $pool
truncate -s 512M $pool/lun
mkfs.ext4 -q -b 4096 -J size=4 $pool/lun
first=$(debugfs -R 'bmap <8> 0' $pool/lun)
fallocate -o $((first * 4096)) -l 4M $pool/lun
