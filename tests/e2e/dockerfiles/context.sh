#!/bin/sh
# Creates the build contexts for the Dockerfiles in this directory. `project` contains typical project files, plus special files
# that cannot be stored in Git.
set -eu
umask 022
mkdir project && cd project
mkdir -p src/lib public/css target conf node_modules/left .git logs/old "odd names" empty deep/a/b/c
echo '{"name":"shop"}' > package.json
echo '{"lock":1}' > package-lock.json
echo 'module shop' > go.mod
echo 'flask==3' > requirements.txt
echo 'print("hello")' > src/main.py
echo 'lib' > src/lib/lib.py
echo '<h1>hello</h1>' > public/index.html
echo 'h1 {}' > public/css/site.css
echo 'jar' > target/shop-1.0.jar
echo 'server { listen 80; }' > conf/default.conf
echo 'left' > node_modules/left/index.js
echo 'ref: main' > .git/HEAD
echo 'old' > logs/old/1.log
echo 'new' > logs/2.log
echo 'kept' > logs/keep.txt
echo 'secret' > .env
echo 'one' > one.txt
echo 'two' > two.txt
echo 'blank' > "odd names/with blank.txt"
echo 'unicode' > "odd names/grüße.txt"
echo 'bracket' > "odd names/a[1].txt"
echo 'star' > "odd names/a*b.txt"
echo 'deep' > deep/a/b/c/file
long=$(printf 'long%.0s' $(seq 1 50))
mkdir -p "deep/$long" && echo 'long' > "deep/$long/$long"

mkdir -p links/subdir && echo 'in subdir' > links/subdir/file
ln -s ../one.txt links/relative
ln -s /etc/passwd links/absolute
ln -s nowhere links/broken
ln -s subdir links/to-subdir
echo 'hard' > links/hard-1 && ln links/hard-1 links/hard-2

mkdir -p modes/open modes/group
echo 'set' > modes/setuid && chmod 4755 modes/setuid
echo 'set' > modes/setgid && chmod 2755 modes/setgid
echo 'private' > modes/private && chmod 600 modes/private
echo 'run' > modes/run.sh && chmod 755 modes/run.sh
chmod 1777 modes/open && chmod 2770 modes/group

mkdir -p archives pack/inner && echo 'packed' > pack/inner/file
ln -s inner/file pack/link && ln pack/inner/file pack/hard && chmod 750 pack/inner
tar --owner=5 --group=6 -C pack -cf archives/plain.tar .
gzip -c archives/plain.tar > archives/packed.tar.gz
echo 'no archive' | gzip -n > archives/text.gz
rm -r pack

cd ..
mkdir -p ignoring/docs/api ignoring/build/keep ignoring/src ignoring/a/b
for file in README.md docs/guide.md docs/api/index.md build/x.o build/keep/y.o src/main.c src/main.o \
    src/.hidden a/b/c.tmp a/b/d.txt secret.key; do
    echo "$file" > "ignoring/$file"
done
cat > ignoring/.dockerignore <<'IGNORE'
# Comments say nothing.
**/*.o
!build/keep/*.o
build/x*
docs
!docs/api
*.key
  a/b/*.tmp  

/src/.hidden
Dockerfile
.dockerignore
IGNORE

mkdir -p monorepo/app monorepo/bin monorepo/db monorepo/log monorepo/tmp/pids && cd monorepo
echo "gem 'rails'" > Gemfile
echo 'rails (8.0)' > Gemfile.lock
echo 'class Shop; end' > app/shop.rb
printf '#!/bin/sh -e\nexec "$@"\n' > bin/docker-entrypoint && chmod 755 bin/docker-entrypoint
touch log/.keep tmp/.keep && echo 'old' > log/development.log && echo 1 > tmp/pids/server.pid
echo 'Shop' > Shop.sln
for name in Shop.Web Shop.Data Shop.Web.Tests; do
    mkdir -p "src/$name/obj" "src/$name/bin/Debug"
    echo "$name" > "src/$name/$name.csproj"
    echo "class $name" > "src/$name/Program.cs"
    echo 'old' > "src/$name/obj/old.cache" && echo 'old' > "src/$name/bin/Debug/old.dll"
done
cat > .dockerignore <<'IGNORE'
/log/*
/tmp/*
!/log/.keep
!/tmp/.keep
**/obj/
**/[Bb]in/Debug
IGNORE
cd ..

find . -exec touch -h -d '2020-01-02 03:04:05 UTC' {} +
