FROM busybox
RUN mkdir -p /all/inner /other/hard && touch /all/inner/old /other/hard/old && ln -s /all /other/inner && ln -s /all /link
ADD archives/plain.tar /plain
ADD archives/packed.tar.gz /gz/
ADD archives/plain.tar archives/text.gz /all/
ADD archives/plain.tar /other
ADD archives/plain.tar /link
COPY archives/plain.tar /copied/
ADD archives /subdir
ADD one.txt /one
