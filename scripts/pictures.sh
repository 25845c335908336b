#!/usr/bin/env bash
# Draws each text in docs/pictures as an SVG file beside it: .msc is a sequence for mscgen,
# .dot a graph for Graphviz, and .txt the content of a terminal.
set -euo pipefail
cd "$(dirname "$0")/../docs/pictures"

draw_msc() {
	# Without a background, the lines would vanish on a dark page.
	mscgen -T svg -o - -i "$1" | sed 's/^<svg /&style="background: white" /'
}

draw_dot() {
	dot -Tsvg "$1"
}

draw_txt() {
	local width=$(($(wc -L <"$1") * 8 + 24)) height=$(($(wc -l <"$1") * 18 + 20))
	echo "<svg xmlns='http://www.w3.org/2000/svg' width='$width' height='$height' viewBox='0 0 $width $height'"
	echo " font-family='monospace' font-size='13'><rect width='100%' height='100%' rx='6' fill='#1f2328'/>"
	sed 's/&/\&amp;/g; s/</\&lt;/g' "$1" | awk '{
		colour = /^\$ / ? "#7ee787" : "#e6edf3"
		printf "<text x=\"12\" y=\"%d\" fill=\"%s\" xml:space=\"preserve\">%s</text>\n", NR * 18 + 6, colour, $0
	}'
	echo "</svg>"
}

for source in *.msc *.dot *.txt; do
	picture=$("draw_${source##*.}" "$source")
	# A test compares this hash, and so needs none of the tools.
	printf '%s\n<!-- make pictures: %s -->\n' "$picture" "$(sha256sum "$source")" >"${source%.*}.svg"
done
