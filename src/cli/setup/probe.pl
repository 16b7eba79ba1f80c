# Tests the cluster's ports with perl-base, which every Debian has.
# Arguments: own address, UDP port, TCP port, number of probes to expect.
# Prints the protocols whose port is taken, reads the addresses to probe, and
# prints the probes that arrived. Sends until its input ends.
use IO::Select;
use IO::Socket::IP;
my ($own, $udp_port, $tcp_port, $expected) = @ARGV;
$| = 1;
sub endpoint { IO::Socket::IP->new(LocalHost => $own, @_) }
my ($udp, $tcp, %received, $reported);
if ($expected) {
	$udp = endpoint(LocalPort => $udp_port, Proto => "udp") or print "UDP ";
	$tcp = endpoint(LocalPort => $tcp_port, Listen => 64, ReuseAddr => 1)
		or print "TCP ";
}
print "ready\n";
my @peers = split " ", <STDIN>;
# From another port, so that a stateful firewall takes no probe for a reply.
my @senders = map { endpoint(PeerHost => $_, PeerPort => $udp_port, Proto => "udp") } @peers;
my @calls = map { endpoint(PeerHost => $_, PeerPort => $tcp_port, Blocking => 0) } @peers;
my $listeners = IO::Select->new(grep { $_ } $udp, $tcp);
for my $round (1 .. 600) {
	$_ and $_->send("probe $own") for @senders;
	last if IO::Select->new(\*STDIN)->can_read(0.2);
	while (my ($ready) = $listeners->can_read(0)) {
		if ($ready == $udp) {
			$udp->recv(my $text, 64);
			$received{"UDP/$1"} = 1 if $text =~ /^probe (\S+)$/;
		} elsif (my $call = $tcp->accept) {
			$received{"TCP/" . $call->peerhost} = 1;
			# A reset leaves no connection behind on the port of the DLM.
			$call->sockopt(Socket::SO_LINGER, pack "ii", 1, 0);
		}
	}
	next if $reported or (keys %received < $expected and $round < 40);
	$reported = print join(" ", keys %received), "\n";
}
