FROM busybox
COPY links /links
COPY links/relative /file
COPY links/to-subdir /subdir
COPY links/to-subdir/ /subdir-2/
COPY links/to-subdir/file /file-2
RUN ln -s /real /link && mkdir /real && ln -s file /hard-to-link && ln /file /hard
COPY one.txt /link/
COPY two.txt /link/two
COPY src /link
COPY one.txt /hard-to-link
RUN ln /real/one.txt /real/again && ln -s ../etc /real/up
COPY two.txt /real/up/two
RUN ln -s /nowhere /dangling && ln -s /none/x /in-nothing
COPY one.txt /dangling
COPY two.txt /in-nothing
FROM busybox
COPY --from=0 /link /copied
COPY --from=0 /link/ /copied-2/
COPY --from=0 /links /links
COPY --from=0 /hard-to-link /real/up/two /
COPY --from=0 /dangling /nowhere /none /seen/
