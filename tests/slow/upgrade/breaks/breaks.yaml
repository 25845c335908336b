# Each intended break of the last release. `make upgrade` fails for any other difference, and prints a row for it.
# It also fails if a row matches nothing. Delete all rows when you make a release.
#
#   step      the bold title of an upgrade step in CHANGELOG.md, under "Unreleased", without its full stop
#   test      the test that sees the break
#   differs   a regular expression for one whole line of that test's differences
#   at        optional: a regular expression for a part of the command that differs
#   after     optional: a regular expression for a part of the script up to that command
