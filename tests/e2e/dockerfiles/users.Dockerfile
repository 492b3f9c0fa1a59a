FROM busybox
RUN echo app:x:1234:1234::/home/app:/bin/sh >> /etc/passwd && printf 'app:x:1234:\nstaff:x:77:app\n' >> /etc/group
USER app
WORKDIR /made/by/app
RUN echo $(id -u) $(id -g) > /tmp/id; echo "$HOME $PWD ${USER-none}" > /tmp/home; umask > /tmp/umask
COPY one.txt .
COPY one.txt new/subdir/
USER app:staff
RUN echo $(id -u) $(id -g) > /tmp/id-2
USER 4321
RUN echo $(id -u) $(id -g) > /tmp/id-3; echo "$HOME" > /tmp/home-3
WORKDIR /tmp/relative
WORKDIR ../sibling/
WORKDIR deeper
USER 0:77
RUN echo $(id -u) $(id -g) > id-4 && touch mine
USER root
WORKDIR $HOME/x
